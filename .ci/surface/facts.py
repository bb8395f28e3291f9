"""Lists what a crate offers as facts, each with what a user needs in order to rely on it.

A need is a Cargo feature, a bound, or a trait's required item. A compatible change keeps every fact
and adds no need to it.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from signature import Json, Scope, qualifiers, tagged

Fact = tuple[str, set[str]]
# The compiler implements these, but stable Rust cannot name them.
UNSTABLE = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}


def is_covered(item: Json) -> bool:
    """Returns false for a hidden item, unless it is hidden because it is deprecated."""
    hidden = any("doc(hidden)" in str(attribute) for attribute in item["attrs"])
    return not hidden or item["deprecation"] is not None


class Crate:
    """One crate's JSON. `crates` holds all of ours, and `released` the names that releases used."""

    def __init__(
        self, file: Path, crates: dict[str, Crate], released: set[str]
    ) -> None:
        data = json.loads(file.read_text())
        self.index: dict[int, Json] = {
            int(key): it for key, it in data["index"].items()
        }
        self.paths: dict[int, Json] = {
            int(key): it for key, it in data["paths"].items()
        }
        self.defined = {
            (it["kind"], *it["path"]): key for key, it in self.paths.items()
        }
        self.root: int = data["root"]
        self.crates, self.released = crates, released
        self.names: dict[int, list[str]] = {}

    def resolve(self, item: int) -> tuple[Crate, int]:
        """Finds an item in the crate that defines it, if that is one of ours."""
        if (found := self.paths.get(item)) and (
            crate := self.crates.get(found["path"][0])
        ):
            key = crate.defined.get((found["kind"], *found["path"]))
            if key is not None:
                return crate, key
        return self, item

    def find(self, item: int) -> tuple[Crate, int]:
        """Like `resolve`, but stays in this JSON, which may have fewer features, if it can."""
        return (self, item) if item in self.index else self.resolve(item)

    def name_of(self, item: int) -> str:
        crate, key = self.resolve(item)
        if names := crate.names.get(key):
            # A new re-export must not rename a type in the signatures that mention it.
            return min(
                names, key=lambda name: (name not in self.released, len(name), name)
            )
        # Other crates move their items between private modules, too.
        first, *modules, last = self.paths[item]["path"]
        prefix = ["std", *modules[:1]] if first in {"std", "core", "alloc"} else [first]
        return "::".join([*prefix, last])

    def alias(self, item: int) -> tuple[Crate, Json] | None:
        crate, key = self.find(item)
        found = crate.index.get(key, {}).get("inner", {}).get("type_alias")
        return (crate, found) if found else None

    def exports(self, module: int, path: str) -> Iterator[tuple[str, Crate, int]]:
        """Yields each public path below a module or an enum, with its item."""
        inner = tagged(self.index[module]["inner"])[1]
        for key in inner.get("items", inner.get("variants")):
            item = self.index[key]
            use = item["inner"].get("use")
            if not is_covered(item) or not (use or item["name"]):
                continue
            crate, target = self.find(use["id"]) if use else (self, key)
            if use and use["is_glob"]:
                yield from crate.exports(target, path)
            elif target not in crate.index or is_covered(crate.index[target]):
                name = f"{path}::{use['name'] if use else item['name']}"
                yield name, crate, target
                if "module" in crate.index.get(target, {}).get("inner", {}):
                    yield from crate.exports(target, name)

    def public(self) -> Iterator[tuple[str, Crate, int]]:
        return self.exports(self.root, self.index[self.root]["name"])

    def facts(self) -> Iterator[Fact]:
        for path, crate, key in self.public():
            name = crate.name_of(key)
            if path != name:
                yield f"use {name} as {path}", set()
            elif key in crate.index:
                yield from crate.item(crate.index[key], name, Scope(crate))
        for item in self.index.values():
            if "impl" in item["inner"] and item["crate_id"] == 0 and is_covered(item):
                yield from self.impl(item["inner"]["impl"])

    def covered(self, keys: list[int]) -> list[Json]:
        return [self.index[key] for key in keys if is_covered(self.index[key])]

    def impl(self, it: Json) -> Iterator[Fact]:
        trait = it["trait"]
        if it["blanket_impl"] or it["is_negative"]:
            return
        if trait and self.paths[trait["id"]]["path"][-1] in UNSTABLE:
            return
        scope, params, bounds = Scope(self).enter(it["generics"])
        owner = scope.type(it["for"])
        scope = replace(scope, names=scope.names | {"Self": owner})
        if trait:
            yield f"impl{params} {scope.path(trait)} for {owner}", bounds
            owner = f"<{owner} as {scope.path(trait)}>"
        elif "?" in params:
            owner = f"{params} {owner}"
        for member in self.covered(it["items"]):
            # A trait fixes the signatures of its other items.
            if not trait or "assoc_type" in member["inner"]:
                for fact, needs in self.item(
                    member, f"{owner}::{member['name']}", scope
                ):
                    yield fact, needs | bounds

    def item(self, item: Json, name: str, outer: Scope) -> Iterator[Fact]:
        kind, it = tagged(item["inner"])
        generics = it.get("generics") if isinstance(it, dict) else None
        scope, params, bounds = (
            outer.enter(generics) if generics else (outer, "", set[str]())
        )
        match kind:
            case "function":
                yield f"{qualifiers(it)}fn {name}{params}{scope.signature(it)}", bounds
                if it["header"]["is_const"]:
                    yield f"const fn {name}", set()
            case "constant" | "assoc_const" | "static":
                word = (
                    "const"
                    if kind != "static"
                    else "static" + " mut" * it["is_mutable"]
                )
                yield f"{word} {name}: {scope.type(it['type'])}", set()
            case "type_alias" | "assoc_type":
                limits = f": {scope.bounds(it['bounds'])}" if it.get("bounds") else ""
                value = f" = {scope.type(it['type'])}" if it["type"] else ""
                yield f"type {name}{params}{limits}{value}", bounds
            case "trait":
                yield from self.trait(it, name, scope, params, bounds)
            case "struct" | "enum" | "variant":
                yield f"{kind} {name}{params}", bounds
                yield from self.parts(item, name, scope)
            case "module" | "macro":
                yield f"{kind} {name}", set()
            case _:
                raise ValueError(f"{name} is of a kind that is not listed yet: {kind}")

    def trait(
        self, it: Json, name: str, scope: Scope, params: str, bounds: set[str]
    ) -> Iterator[Fact]:
        required = set()
        for member in (self.index[key] for key in it["items"]):
            kind, inner = tagged(member["inner"])
            if not inner[
                {"function": "has_body", "assoc_type": "type"}.get(kind, "value")
            ]:
                required.add(f"item {member['name']}")
        # Implementers rely on a trait's bounds as much as callers do, so none may come or go.
        supers = {f"Self: {scope.bound(bound)}" for bound in it["bounds"]}
        yield (
            exact(
                f"{'unsafe ' * it['is_unsafe']}trait {name}{params}", bounds | supers
            ),
            required,
        )
        if it["is_dyn_compatible"]:
            yield f"dyn {name}", set()
        for member in self.covered(it["items"]):
            for fact, needs in self.item(member, f"{name}::{member['name']}", scope):
                yield exact(fact, needs), set()

    def parts(self, item: Json, name: str, scope: Scope) -> Iterator[Fact]:
        """Lists the variants or fields, and all of them in one fact if users can match on them all."""
        kind, it = tagged(item["inner"])
        if kind == "enum":
            shape, keys, stripped = kind, it["variants"], it["has_stripped_variants"]
            for variant in self.covered(keys):
                yield from self.item(variant, f"{name}::{variant['name']}", scope)
        else:
            shape, fields = tagged(it["kind"])
            if isinstance(fields, dict):
                keys, stripped = fields["fields"], fields["has_stripped_fields"]
            else:
                keys = [key for key in fields or [] if key is not None]
                stripped = None in (fields or [])
            for one in self.covered(keys):
                yield (
                    f"field {name}::{one['name']}: {scope.type(one['inner']['struct_field'])}",
                    set(),
                )
            if it.get("discriminant"):
                yield f"variant {name} = {it['discriminant']['value']}", set()
        if not stripped and "non_exhaustive" not in item["attrs"]:
            members = ", ".join(sorted(self.index[key]["name"] for key in keys))
            yield f"exhaustive {shape} {name} {{{members}}}", set()


def exact(fact: str, bounds: set[str]) -> str:
    return f"{fact} where {', '.join(sorted(bounds))}" if bounds else fact
