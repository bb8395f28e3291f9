"""Writes the records beside this file from the description in `nodeseal_raft::format`, without the crate's code."""

from pathlib import Path

MASK = 2**64 - 1
# What is entered, and what is inside it: (number, name, parts).
Part = tuple[int, str, list["Part"]]


def mix(h: int, x: int) -> int:
    return (((h << 23 | h >> 41) & MASK) ^ x) * 0x9E3779B97F4A7C15 & MASK


def terms(path: int, parts: list[Part]) -> int:
    total = 0
    for number, name, inside in parts:
        p = mix(path, number + 256)
        for byte in name.encode():
            p = mix(p, byte)
        total += mix(p, p >> 32) + terms(p, inside)
    return total & MASK


def leaf(kind: str) -> list[Part]:
    return [(0, kind, [])] if kind else []


def fields(*named: tuple[str, list[Part]]) -> list[Part]:
    return [(at + 1, name, inside) for at, (name, inside) in enumerate(named)]


def write(name: str, record: bytes, parts: list[Part]) -> None:
    Path(__file__).with_name(name).write_bytes(b"\x03" + record + (terms(0, parts) >> 32).to_bytes(4, "little"))


TEXT = leaf("[")
NODES: list[Part] = [(0, "[", [(1, "", leaf("+")), (2, "", fields(("raft", TEXT), ("api", TEXT)))])]
NODES_BYTES = b"\x01\x01\x01a\x01b"
MEMBERS_BYTES = b"\x01\x01\x01" + NODES_BYTES
NUMBERS = fields(*(("", leaf(kind)) for kind in ["?", "", "-", "+", "~", ".", ":", "(", "!"]))
NUMBERS_BYTES = b"\x01\x07\xff\xac\x02\x03" + bytes(4 + 8 + 1)
LIST: list[Part] = [(0, "[", [(1, "Move", fields(("from", TEXT), ("to", [(1, "!", TEXT)]))), (0, "Renew", TEXT)])]
LIST_BYTES = b"\x02\x01\x01a\x01\x07hunter2\x00\x00"
LEADER = b"\x01\x00"

write("command", LEADER + b"\x01" + NUMBERS_BYTES + LIST_BYTES + NODES_BYTES, fields(("", NUMBERS), ("", LIST), ("", NODES)))
write("membership", LEADER + b"\x02" + MEMBERS_BYTES, NODES)
write("snapshot-meta", b"\x01" + LEADER + b"\x09\x00" + MEMBERS_BYTES + b"\x01s", NODES)
