"""Hostile values, and variants of a valid JSON document that have one of them in one place. Nothing here is random."""

import json

KB = 1000


def compact(value):
    return json.dumps(value, separators=(",", ":"))


def fat(size):
    """JSON text of this size that takes over a hundred times as much once it is parsed."""
    return "[" + ",".join(['{"":{"":{"":{"":{"":""}}}}}'] * (size // 28)) + "]"


def under_long_keys(leaf):
    """A legal twin in which each of many members has a long path."""
    value = {f"{number:x}": leaf for number in range(3000)}
    for _ in range(8):
        value = {"k" * 1000: value}
    return value


def repeated(text, size):
    return (text or "a") * (size // len(text or "a"))


def texts(valid, size):
    """Replacements for a text, by name. `size` is about as much as its place can take."""
    columns = ", ".join(f"properties AS c{number}" for number in range(64))
    found = {
        "empty": "",
        "odd characters": "\0\x01\n\uffff\u0130%ff'\"\\/../+#${",
        "repeated": repeated(valid, size),
        "many levels": valid + repeated("/a.", size),
    }
    if any(it.isdigit() for it in valid):
        found["large number"] = "".join("9" * 17 if it.isdigit() else it for it in valid)
    if " " in valid:
        found["brackets"] = "(" * 4000 + valid + ")" * 4000
        found["long condition"] = valid + repeated(" OR " + valid.split("WHERE ")[-1], 7 * KB)
    if "{" in valid:
        found["placeholders"] = valid + repeated(valid[valid.index("{") : valid.find("}") + 1], size // 2)
    if valid.startswith("SELECT"):
        found["many columns"] = f"SELECT {columns} FROM devices"
        found["many groups"] = f"SELECT COUNT() FROM devices GROUP BY {', '.join(['properties'] * 64)}"
    return found


def replacements(valid, size):
    """Replacements for a JSON value, by name, as JSON text. `None` is a value of an unknown type."""
    found = {"null": "null"} if isinstance(valid, (str, dict)) else {"FAT": fat(size)}
    if isinstance(valid, str) or valid is None:
        found.update({name: compact(it) for name, it in texts(valid or "", size).items()})
    if type(valid) in (int, float) or valid is None:
        found.update({it: it for it in ["0", "-1e308", "4294967295", "9223372036854775807"]})
    if isinstance(valid, list):
        item = compact(valid[0] if valid else {})
        found.update({"empty": "[]", "repeated": f"[{repeated(item + ',', size)}{item}]"})
    if isinstance(valid, dict):
        first = next(iter(valid.values()), 1)
        # Each member can become a device.
        count = min(50, size // (len(compact(first)) + 8))
        found["empty"] = "{}"
        found["many members"] = compact({**valid, **{f"k{number}": first for number in range(count)}})
        found["long key"] = compact({**valid, "k" * size: first})
        found["FAT member"] = compact({**valid, "fat": "@@"}).replace('"@@"', fat(size))
    return found


def places(value, path=""):
    """For each place in a value: its path, what is there, and the whole value with "@@" instead."""
    yield path, value, "@@"
    for key, member in value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ():
        for inner, found, marked in places(member, f"{path}/{key}"):
            whole = value.copy()
            whole[key] = marked
            yield inner, found, whole


def wholes(size):
    """Texts for a place that takes any JSON."""
    return {"FAT": f'{{"a":{{"a":{fat(size)}}}}}', "deep": '{"a":' * 5000 + "1" + "}" * 5000, "broken": '{"a":"\\ud800'}


def documents(valid, size, seen=None):
    """Names and texts of variants. `seen` collects the paths, and those that it has are skipped."""
    seen = set() if seen is None else seen
    for path, found, marked in places(valid):
        if path not in seen:
            seen.add(path)
            marked = compact(marked)
            for name, text in replacements(found, size).items():
                yield f"{path or '/'}: {name}", marked.replace('"@@"', text)


def varint(number):
    number %= 2**64
    return bytes([number]) if number < 128 else bytes([number % 128 + 128]) + varint(number >> 7)


def delimited(number, content):
    """A protobuf field with a length."""
    return varint(number << 3 | 2) + varint(len(content)) + content
