"""Joins rustdoc's JSON of several crates, so that a re-export leads to its definition in another crate."""

from itertools import count

# The fields of rustdoc's JSON that hold the id of an item, or a list of ids.
ID_FIELDS = {'id', 'root', 'items', 'fields', 'variants', 'tuple', 'impls', 'implementations'}


def join_crates(root: dict, members: list[dict]) -> dict:
    """Return the JSON of one crate that has the root module of `root`, and defines the items of `members` too."""
    numbers = count()
    ids_by_path: dict[tuple, int] = {}
    own_names = {crate['index'][str(crate['root'])]['name'] for crate in (root, *members)}
    joined: dict = {'index': {}, 'paths': {}}

    for crate in (root, *members):
        # Each crate numbers the items by itself, but all give an item the same kind and path.
        ids = {
            int(key): ids_by_path.setdefault((entry['kind'], *entry['path']), next(numbers))
            for key, entry in crate['paths'].items()
        }
        crate = renumber(crate, ids, numbers)
        joined.setdefault('root', crate['root'])

        for item in crate['index'].values():
            if item['crate_id'] == 0 or str(item['id']) not in joined['index']:
                joined['index'][str(item['id'])] = item
        for key, entry in crate['paths'].items():
            joined['paths'][str(ids[int(key)])] = {**entry, 'crate_id': int(entry['path'][0] not in own_names)}
    return joined


def renumber(value, ids, numbers, field=None):
    """Return `value` with each id replaced by that in `ids`, which gains the next of `numbers` for an unknown id."""
    if isinstance(value, dict):
        return {key: renumber(inner, ids, numbers, key) for key, inner in value.items()}
    if isinstance(value, list):
        return [renumber(inner, ids, numbers, field) for inner in value]
    if field in ID_FIELDS and isinstance(value, int):
        return ids.setdefault(value, next(numbers))
    return value
