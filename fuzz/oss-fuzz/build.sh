#!/usr/bin/env bash
# Builds every target for OSS-Fuzz, with its seed corpus.
set -euo pipefail
cd "$SRC/nodeseal"

cargo fuzz build --features all -O --debug-assertions
fuzz/target/x86_64-unknown-linux-gnu/release/seeds fuzz/corpus

for source in fuzz/fuzz_targets/*.rs; do
    target=$(basename "$source" .rs)
    cp "fuzz/target/x86_64-unknown-linux-gnu/release/$target" "$OUT/"
    zip -qjr "$OUT/${target}_seed_corpus.zip" "fuzz/corpus/$target"
    printf '[libfuzzer]\nmax_len = 65536\n' >"$OUT/$target.options"
done
