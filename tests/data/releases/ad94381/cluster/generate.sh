#!/bin/bash
# Made stores.tar.xz and history.tar.xz, as root in an empty directory. NODESEAL is the command of ad94381, and GENERATE
# is generate.rs built against its library.
set -eu

run() {
  local key=()
  [ ! -e "$store.key" ] || key=(--unlock-key-file "$store.key")
  "$NODESEAL" "$@" --data-dir "${dir:-$store}" "${key[@]}"
}
refused() { if run "$@"; then exit 1; fi; }

fill() {
  printf one | run secret create db -l env=prod
  printf tls | run secret create tls --node-selector zone=a
  printf gone | run secret create gone
  run node add w1 -l zone=a
  run service create web -l tier=front --secret source=db,target=db/password,mode=0400 --secret tls
  run task run web --node w1
  printf two | run secret rotate db
  run service update web --secret-rm db --secret-add source=db,version=1,target=pinned --secret-add db
  run task run web --node w1
  run secret rm gone
  printf twice | refused secret create db
  refused secret rm db
}

# Prints `task/target payload` for each file of node w1.
delivered() {
  run deliver --node w1 --dir "$PWD/out" --in-place --allow-disk >/dev/null
  (cd out && grep -r '' -- */ | sed 's/:/ /' | sort)
  rm -r out
}

# Asks a copy, because every command of this release writes.
answers() {
  mkdir "$store.said"
  cp -a --sparse=always "$store" copy
  local dir=copy
  for id in $(run secret ls -q); do run secret inspect "$id"; done >"$store.said/secrets.json"
  for id in $(run node ls -q); do run node inspect "$id"; done >"$store.said/nodes.json"
  cp copy/audit.log "$store.said/audit.log"
  delivered >"$store.said/delivered"
  run service update web --rollback
  task=$(run task run web --node w1)
  delivered | sed -n "s|^$task/||p" >"$store.said/rolled-back"
  rm -r copy
}

store=odd
"$NODESEAL" init --data-dir odd --cluster _prod --node .m1
run audit restart
fill
printf nobody | run secret create nobody --node-selector zone=none
printf strict | run secret create strict
run service create strict --secret strict --secret db
run task run strict --node w1
run secret update strict --service-selector tier=back
# Later releases accept this update, and the refresh of this service's task.
refused service update strict --secret-rm db
printf three | run secret rotate db --refresh || true
run service create dotted --secret source=db,target=..data.txt
run task run dotted --node w1
run service create taken --secret source=db,target=..data
run task run taken --node w2
run service create deep --secret "source=db,target=$(printf 'd/%.0s' {1..39})d"
answers

for store in rotating behind unlocking locking; do
  if [ $store = locking ]; then
    "$NODESEAL" init --data-dir $store
  else
    "$NODESEAL" init --data-dir $store --autolock >$store.key
  fi
  fill
  "$GENERATE" $store $store
  answers
done
tar -cSJf stores.tar.xz odd* rotating* behind* unlocking* locking*

"$GENERATE" history >history.txt
tar -cJf history.tar.xz history.txt history.key
