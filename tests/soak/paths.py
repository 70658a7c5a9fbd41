"""Random sets of paths: their settings in a hook, their keys, and the listing that a host must then show."""

import contextlib
import os
import random
import stat
import zlib
from pathlib import Path
from typing import NamedTuple

# A file that is in each folder before any hook, and must stay there.
FOREIGN = "foreign"
TREE = "tree"


class OwnedPath(NamedTuple):
    name: str
    # The setting that produces it. All paths of the kind `copy-dir` are below TREE.
    kind: str
    content: bytes = b""
    mode: int = 0o644


class Directory(NamedTuple):
    """The files that a keys file includes with `!dir`, by name."""

    files: dict

    def write(self, folder):
        for name, content in self.files.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_bytes(content)


def choose_paths(number):
    """Return a set that differs from that of any other number. There are few names, so a name often changes its kind."""
    dice = random.Random(number)

    def choose_content():
        return b"{#\xff\0" + dice.randbytes(dice.randint(8, 2000))

    paths = []
    kinds = ["copy", *dice.sample(["copy", "link", "absent"], 2)]
    for name, kind in zip(dice.sample("abcd", 3), kinds, strict=True):
        content = f"../target{number}".encode() if kind == "link" else choose_content()
        paths.append(OwnedPath(name, kind, content, dice.choice([0o600, 0o644, 0o755])))

    paths.append(OwnedPath(dice.choice(["cache", "spool"]), "directory", mode=dice.choice([0o700, 0o750])))
    for name in dice.sample(["x", "y", "deep/x", "deep/er/y"], dice.randint(0, 3)):
        paths.append(OwnedPath(f"{TREE}/{name}", "copy-dir", choose_content()))
    return tuple(paths)


def to_items(paths, folder, prefix):
    """Return the items of `files` for these paths, whose content is below a prefix."""
    items = {}
    for path in paths:
        mode = f"{path.mode:04o}"
        match path.kind:
            case "copy":
                items[path.name] = {"copy": f"{prefix}/{path.name}", "mode": mode}
            case "copy-dir":
                items[TREE] = {"copy-dir": f"{prefix}/{TREE}"}
            case "directory":
                items[path.name] = {"directory": True, "mode": mode}
            case "link":
                items[path.name] = {"link": path.content.decode()}
            case "absent":
                items[path.name] = {"absent": True}
    return [{"dest": f"{folder}/{name}", **item} for name, item in items.items()]


def to_directory(paths):
    return Directory({path.name: path.content for path in paths if path.kind in ("copy", "copy-dir")})


def to_listing(paths):
    """Return what `read_listing` finds in a folder that has exactly these paths and the foreign file."""
    present = [path for path in paths if path.kind != "absent"]
    return " ".join(sorted(map(describe, [*present, OwnedPath(FOREIGN, "copy")])))


def describe(path):
    if path.kind == "link":
        return f"{path.name}->{path.content.decode()}"
    if path.kind == "directory":
        return f"{path.name}/:{path.mode:o}"
    return f"{path.name}:{path.mode:o}:{zlib.crc32(path.content):x}"


def make_folder(folder):
    folder.mkdir()
    (folder / FOREIGN).touch()
    return folder


def read_listing(folder, skips_hidden=False):
    """Return a word for each path in a folder. A directory with content shows only in the names of that content."""
    words = []
    for parent, directories, files in os.walk(folder):
        for name in directories + files:
            if skips_hidden and name.startswith("."):
                continue
            # A hook may remove the path meanwhile, or change its kind.
            with contextlib.suppress(OSError):
                if path := read_path(Path(parent, name), folder):
                    words.append(describe(path))
    return " ".join(sorted(words))


def read_path(path, folder):
    name = str(path.relative_to(folder))
    mode = path.lstat().st_mode
    if stat.S_ISLNK(mode):
        return OwnedPath(name, "link", bytes(path.readlink()))
    if stat.S_ISREG(mode):
        return OwnedPath(name, "copy", path.read_bytes(), stat.S_IMODE(mode))
    return None if any(path.iterdir()) else OwnedPath(name, "directory", mode=stat.S_IMODE(mode))
