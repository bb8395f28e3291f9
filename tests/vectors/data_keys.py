#!/usr/bin/env python3
"""Reads tests/data/seal/data-keys.json with nothing but Python, from "Data keys" in docs/formats.md.

The vectors give the file key, because X-Wing has no place here. The Rust test unwraps it independently.
"""

import hashlib
import json
import struct
from base64 import b64decode
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from read import (
    Refused,
    canonical_base64,
    framed,
    hkdf,
    hsalsa,
    secretbox_open,
    xchacha_open,
)

VECTORS = Path(__file__).resolve().parent.parent / "data/seal/data-keys.json"
MARKER = bytes.fromhex("c16e736561ff")
KINDS = {"keys": 1, "tenant": 2, "value": 3, "entry": 4, "stream": 5}
OF_TENANT = 0x80
FULL_CHUNK = 32 + (64 << 10)


@dataclass
class Reader:
    rest: bytes

    def take(self, count: int) -> bytes:
        assert count <= len(self.rest)
        taken, self.rest = self.rest[:count], self.rest[count:]
        return taken

    def number(self) -> int:
        (byte,) = self.take(1)
        return byte if byte < 0x80 else byte & 0x7F | self.number() << 7


class Keys:
    def __init__(self, stamp: bytes, body: Reader) -> None:
        self.id, self.is_tenant = stamp[8:24], stamp[7] == KINDS["tenant"]
        (generation,) = struct.unpack("<Q", stamp[24:32])
        assert len(body.take(4 * body.number())) == 4 * (generation - 1)
        self.deks: dict[bytes, bytes | None] = {}
        for _ in range(body.number()):
            dek_id, key, _made_at, disabled = body.take(8), body.take(32), body.number(), body.number()
            self.deks[dek_id] = None if disabled else key
        active, _exposed_below, _leaks = body.number(), body.number(), body.number()
        assert active.to_bytes(4, "big") in [dek_id[:4] for dek_id in self.deks]

    def key(self, kind: str, sealed: bytes) -> tuple[bytes, bytes, bytes]:
        """Returns the key that opens `sealed`, its bytes up to the DEK's id, and the rest."""
        if sum(a == b for a, b in zip(sealed, MARKER)) < 5 and MARKER not in sealed[:9]:
            raise Refused("unsealed")
        if not sealed.startswith(MARKER):
            raise Refused("damaged")
        if sealed[6] != 1:
            raise Refused("unsupported")
        if sealed[7] & ~OF_TENANT != KINDS[kind]:
            raise Refused("damaged")
        if bool(sealed[7] & OF_TENANT) != self.is_tenant:
            raise Refused("foreign")
        end = 48 if kind == "tenant" else 16
        dek_id = sealed[end - 8 : end]
        if dek_id not in self.deks:
            raise Refused("reload" if dek_id[:4] > max(self.deks)[:4] else "unknown-dek")
        if self.deks[dek_id] is None:
            raise Refused("disabled")
        label = b"data-entry" if kind == "entry" else b"data-value"
        return hkdf(self.deks[dek_id], label, self.id), sealed[:end], sealed[end:]

    def value(self, kind: str, label: bytes, row: bytes, sealed: bytes) -> bytes:
        key, head, rest = self.key(kind, sealed)
        if len(rest) < 40:
            raise Refused("damaged")
        return bytes(xchacha_open(key, framed(head, label, row), rest))

    def entry(self, label: bytes, index: int, sealed: bytes) -> bytes:
        key, _, rest = self.key("entry", sealed)
        key = hsalsa(key, hashlib.sha256(label).digest()[:16])
        return bytes(secretbox_open(key, rest[:16] + struct.pack("<Q", index), rest[16:]))

    def stream(self, label: bytes, sealed: bytes) -> bytes:
        content, plain = self.value("stream", label, b"", sealed[:88]), b""
        for index, at in enumerate(range(88, len(sealed) + 1, FULL_CHUNK)):
            chunk = sealed[at : at + FULL_CHUNK]
            if len(chunk) < 32:
                raise Refused("damaged")
            nonce = chunk[:16] + struct.pack("<Q", index << 1 | (len(chunk) < FULL_CHUNK))
            plain += secretbox_open(content, nonce, chunk[16:])
        return plain


def unlock(vectors: dict[str, Any]) -> Keys:
    stored, file_key = b64decode(vectors["stored"]), b64decode(vectors["file_key"])
    stamp, text = stored[:40], stored[40:].decode()
    assert stamp[:8] == MARKER + bytes([1, KINDS["keys"]])
    facts = dict(line.split(" ", 1) for line in text.splitlines())
    assert (facts["cluster"], facts["node"]) == (vectors["cluster"], stamp[8:24].hex())
    assert (int(facts["epoch"]), int(facts["kek-version"])) == struct.unpack("<QQ", stamp[24:])
    assert hkdf(file_key, b"commit") == canonical_base64(facts["commit"])
    header = text[: text.index("\nsealed ") + 1].encode()
    body = Reader(xchacha_open(file_key, header, canonical_base64(facts["sealed"])))
    assert body.take(1) == b"\x81"
    keys = Keys(stamp, body)
    assert [body.take(body.number()).decode() for _ in range(body.number())] == vectors["names"]
    body.take(16 * body.number())
    assert body.number() == text.count("\nslot ") == len(body.rest) / (1 + 1248)
    return keys


def result(keys: Keys, case: dict[str, Any]) -> str:
    label, sealed = case["name"].partition("@")[0].encode(), b64decode(case["sealed"])
    try:
        if case["kind"] == "value":
            plain = keys.value("value", label, case["at"].encode(), sealed)
        elif case["kind"] == "entry":
            plain = keys.entry(label, int(case["at"]), sealed)
        else:
            plain = keys.stream(label, sealed)
    except Refused as refused:
        return str(refused)
    return hashlib.sha256(plain).hexdigest()


def main() -> None:
    vectors = json.loads(VECTORS.read_text())
    keys, row = unlock(vectors), b64decode(vectors["tenant"])
    body = Reader(keys.value("tenant", b"tenants", b"acme", row))
    assert body.take(1) == b"\x01"
    tenant = Keys(row[:40], body)
    assert not body.rest
    for case in vectors["cases"]:
        found = result(tenant if case["by_tenant"] else keys, case)
        assert found == case["result"], f"{case['what']}: {found}, not {case['result']}"
    print(f"{len(vectors['cases'])} cases of data keys as they must be")


if __name__ == "__main__":
    main()
