"""Writes the types in rustdoc's JSON as text that depends only on their meaning.

Parameters are numbered, `Self` and our own aliases are expanded, and bounds are sorted.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import Any, Protocol

Json = Any


class Crate(Protocol):
    """The crate whose JSON holds a type."""

    def name_of(self, item: int) -> str:
        """Returns the name under which an item is listed."""

    def alias(self, item: int) -> tuple[Crate, Json] | None:
        """Returns an item's crate and definition, if it is one of our type aliases."""


def tagged(value: Json) -> tuple[str, Json]:
    """Splits an enum of the JSON into its variant and its contents."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def angled(parts: Iterable[str]) -> str:
    text = ", ".join(parts)
    return f"<{text}>" if text else ""


@dataclass(frozen=True)
class Scope:
    """The generic parameters that are in scope, with the text that stands for each."""

    crate: Crate
    names: dict[str, str] = field(default_factory=dict)

    def bind(self, params: Json) -> Scope:
        names = dict(self.names)
        for param in params:
            prefix = "'l" if "lifetime" in param["kind"] else "T"
            if not param["kind"].get("type", {}).get("is_synthetic"):
                count = sum(
                    key != "Self" and text.startswith(prefix)
                    for key, text in names.items()
                )
                names[param["name"]] = f"{prefix}{count}"
        return replace(self, names=names)

    def enter(self, generics: Json) -> tuple[Scope, str, set[str]]:
        """Returns the scope inside an item, the item's parameters, and its bounds."""
        scope, params, bounds = self.bind(generics["params"]), [], set[str]()
        for param in generics["params"]:
            kind, it = tagged(param["kind"])
            if it.get("is_synthetic"):
                continue
            text = scope.word(param["name"])
            bounds |= {f"{text}: {scope.bound(one)}" for one in it.get("bounds", [])}
            bounds |= {f"{text}: {scope.word(one)}" for one in it.get("outlives", [])}
            if kind == "const":
                text = f"const {text}: {scope.type(it['type'])}"
            if default := it.get("default"):
                text += f" = {default if kind == 'const' else scope.type(default)}"
            params.append(text)
        for kind, it in map(tagged, generics["where_predicates"]):
            if kind == "bound_predicate":
                inner = scope.bind(it["generic_params"])
                bounds |= {
                    f"{inner.type(it['type'])}: {inner.bound(one)}"
                    for one in it["bounds"]
                }
            elif kind == "lifetime_predicate":
                bounds |= {
                    f"{scope.word(it['lifetime'])}: {scope.word(o)}"
                    for o in it["outlives"]
                }
            else:
                bounds.add(f"{scope.type(it['lhs'])} = {scope.term(it['rhs'])}")
        # Unlike other bounds, `?Sized` allows more, so it must stay.
        relaxed = {
            bound for bound in bounds if ": ?" in bound and bound.endswith("Sized")
        }
        return scope, angled(params + sorted(relaxed)), bounds - relaxed

    def word(self, name: str) -> str:
        return self.names.get(name, name)

    def term(self, term: Json) -> str:
        kind, it = tagged(term)
        if kind == "type":
            return self.type(it)
        return self.word(it if kind == "lifetime" else it["value"] or it["expr"])

    def bound(self, bound: Json) -> str:
        kind, it = tagged(bound)
        if kind == "outlives":
            return self.word(it)
        if kind == "use":
            return f"use<{', '.join(self.word(tagged(one)[1]) for one in it)}>"
        maybe = "?" if it.get("modifier") == "maybe" else ""
        return maybe + self.bind(it["generic_params"]).path(it["trait"])

    def bounds(self, bounds: Json) -> str:
        return " + ".join(sorted(map(self.bound, bounds)))

    def arguments(self, arguments: Json) -> str:
        if not arguments:
            return ""
        kind, it = tagged(arguments)
        if kind == "parenthesized":
            return self.call(it["inputs"], it["output"])
        parts = [text for text in map(self.term, it["args"]) if text != "'_"]
        for constraint in it["constraints"]:
            kind, to = tagged(constraint["binding"])
            text = (
                f" = {self.term(to)}" if kind == "equality" else f": {self.bounds(to)}"
            )
            parts.append(constraint["name"] + self.arguments(constraint["args"]) + text)
        return angled(parts)

    def call(self, inputs: Json, output: Json) -> str:
        return f"({', '.join(map(self.type, inputs))})" + (
            f" -> {self.type(output)}" if output else ""
        )

    def path(self, path: Json) -> str:
        found = self.crate.alias(path["id"])
        if not found:
            return self.crate.name_of(path["id"]) + self.arguments(path["args"])
        crate, alias = found
        given = path["args"]["angle_bracketed"]["args"] if path["args"] else []
        inside = Scope(crate, {})
        for number, param in enumerate(alias["generics"]["params"]):
            if number < len(given):
                inside.names[param["name"]] = self.term(given[number])
            else:
                inside.names[param["name"]] = inside.type(
                    param["kind"]["type"]["default"]
                )
        return inside.type(alias["type"])

    def type(self, of: Json) -> str:
        kind, it = tagged(of)
        match kind:
            case "resolved_path":
                return self.path(it)
            case "generic" | "primitive":
                return self.word(it)
            case "tuple":
                return f"({', '.join(map(self.type, it))}{',' * (len(it) == 1)})"
            case "slice":
                return f"[{self.type(it)}]"
            case "array":
                return f"[{self.type(it['type'])}; {self.word(it['len'])}]"
            case "borrowed_ref":
                lifetime = f"{self.word(it['lifetime'] or '')} ".removeprefix(
                    "'_"
                ).lstrip()
                return f"&{lifetime}{'mut ' * it['is_mutable']}{self.type(it['type'])}"
            case "raw_pointer":
                return (
                    f"*{'mut' if it['is_mutable'] else 'const'} {self.type(it['type'])}"
                )
            case "impl_trait":
                return f"impl {self.bounds(it)}"
            case "dyn_trait":
                bounds = [{"trait_bound": one} for one in it["traits"]]
                bounds += [{"outlives": it["lifetime"]}] if it["lifetime"] else []
                return f"(dyn {self.bounds(bounds)})"
            case "function_pointer":
                return (
                    f"{qualifiers(it)}fn{self.bind(it['generic_params']).signature(it)}"
                )
            case "qualified_path":
                trait = (
                    f" as {self.crate.name_of(it['trait']['id'])}"
                    if it["trait"]
                    else ""
                )
                name = it["name"] + self.arguments(it["args"])
                return f"<{self.type(it['self_type'])}{trait}>::{name}"
        raise ValueError(f"rustdoc wrote an unknown kind of type: {of}")

    def signature(self, function: Json) -> str:
        inputs = function["sig"]["inputs"]
        text = self.call([of for _, of in inputs], function["sig"]["output"])
        return f"(self: {text[1:]}" if inputs and inputs[0][0] == "self" else text


def qualifiers(function: Json) -> str:
    header = function["header"]
    abi = "" if header["abi"] == "Rust" else f"extern {tagged(header['abi'])[0]} "
    return "".join(f"{it} " for it in ("async", "unsafe") if header[f"is_{it}"]) + abi
