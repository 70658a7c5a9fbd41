"""The public API of a crate, read from rustdoc's JSON, as facts on which a program may rely.

A fact is a subject, such as `fn client::Client::new`, and a claim, such as its signature. A library is compatible with
a release if every fact of the release still holds. So whatever must not grow is a single claim: the list of an enum's
variants, or of the fields of a struct that a program can construct.
"""

import copy
import re
from collections import defaultdict
from collections.abc import Iterable

Facts = dict[str, set[str]]

TYPES = ('struct', 'enum', 'union', 'trait')
# The compiler implements these, and stable Rust cannot name them.
UNSTABLE_TRAITS = {'Freeze', 'UnsafeUnpin', 'TrivialClone'}
# Not promised: one private trait object would end them.
UNWIND_TRAITS = {'UnwindSafe', 'RefUnwindSafe'}
# Items of the standard library that are unambiguous without their modules.
SHORT = (
    'alloc::boxed::', 'alloc::string::', 'alloc::sync::', 'alloc::vec::', 'core::clone::', 'core::cmp::',
    'core::convert::', 'core::default::', 'core::fmt::D', 'core::hash::', 'core::marker::', 'core::option::',
    'core::result::', 'core::time::', 'std::path::',
)


def format_facts(facts: Facts) -> str:
    """Return one line for each subject, ordered by path."""
    subjects = sorted(facts, key=lambda subject: subject.split(' ', 1)[::-1])
    return ''.join(f'{subject}\t' + '\t'.join(sorted(facts[subject])) + '\n' for subject in subjects)


def parse_facts(text: str) -> Facts:
    """Return the facts that `format_facts` wrote."""
    return {subject: set(claims) for subject, *claims in (line.split('\t') for line in text.splitlines())}


def find_breaks(released: Facts, crate: dict) -> list[str]:
    """Return a description of each fact of a release that does not hold for `crate`."""
    today = Surface(crate, released).facts
    breaks = []
    for subject, claims in released.items():
        if subject not in today:
            breaks.append(f'{subject}: no longer there')
        elif lost := claims - today[subject] - {hide_private_names(claim) for claim in today[subject]}:
            instead = ', '.join(sorted(today[subject] - claims)) or 'no longer there'
            breaks.append(f'{subject}\n    released: {", ".join(sorted(lost))}\n    today:    {instead}')
    return breaks


def hide_private_names(claim: str) -> str:
    """Return `claim` as rustdoc shows it if the types without a public path are `pub(crate)`."""
    return re.sub(r'\(private\)::\w+', '(private)', claim)


def to_promised(facts: Facts) -> Facts:
    """Return `facts` without the members and the names of the types that have no public path.

    Such types are `pub` only for the other crates of the workspace, and must stay free to change.
    """
    return {
        subject: {hide_private_names(claim) for claim in claims}
        for subject, claims in facts.items()
        if '(private)' not in subject
    }


def find_new_names(releases: list[Facts], crate: dict) -> list[str]:
    """Return the public paths of `crate` that no release has. Methods and fields have no such path."""
    released = {subject.split(' ', 1)[1] for facts in releases for subject in facts}
    return sorted({path for paths in Surface(crate).paths.values() for path in paths} - released)


def remove_hidden_members(crate: dict) -> dict:
    """Return `crate` without the methods and fields that are `#[doc(hidden)]`, by themselves or through their impl."""
    hidden = {item['id'] for item in crate['index'].values() if {'other': '#[doc(hidden)]'} in item['attrs']}

    crate = copy.deepcopy(crate)
    for item in crate['index'].values():
        match item['inner']:
            case {'impl': {'items': members}} | {'struct': {'kind': {'plain': {'fields': members}}}}:
                is_hidden_impl = 'impl' in item['inner'] and item['id'] in hidden
                members[:] = [member for member in members if not is_hidden_impl and member not in hidden]
    return crate


def find_additions(releases: list[Facts], crate: dict) -> Facts:
    """Return the facts of `crate` that no release has."""
    released = defaultdict(set)
    for facts in releases:
        for subject, claims in facts.items():
            released[subject] |= claims

    # The API only grows, so the newest release has the most facts.
    newest = max(releases, key=len)
    today = to_promised(Surface(crate, newest).facts)
    added = {subject: claims - released[subject] for subject, claims in today.items()}
    return {subject: claims for subject, claims in added.items() if claims}


def find_hidden_types(crate: dict, module: str) -> list[str]:
    """Return the signatures in `module` that name a type of the crate without a path in that module."""
    prefix = f'{module}::'
    inside = {f'struct {path}' for paths in Surface(crate).paths.values() for path in paths if path.startswith(prefix)}
    return [
        f'{subject}: {claim}'
        for subject, claims in Surface(crate, inside).facts.items()
        for claim in claims
        if f' {prefix}' in subject and re.search(rf'(?<![\w:])(?!{prefix})(\w+|\(private\))::', claim)
    ]


def unwrap(value):
    """Return the name and the content of an enum's variant, as serde writes it."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def enclose(parts):
    return f'<{", ".join(parts)}>' if parts else ''


class Surface:
    """The facts of a crate. A type is named by a public path, wherever it is defined: by that in `released`, if any.

    In the methods, `scope` maps `Self` and generic parameters to their text. Parameters are numbered, since a caller
    does not depend on their names.
    """

    def __init__(self, crate: dict, released: Iterable[str] = ()):
        self.items = {int(key): item for key, item in crate['index'].items()}
        self.definitions = {int(key): entry for key, entry in crate['paths'].items()}
        self.facts: Facts = defaultdict(set)
        self.paths = defaultdict(list)
        self.unnamed = set()
        self.walk(crate['root'], '', ())

        known = {subject.split(' ', 1)[1] for subject in released if subject.split(' ', 1)[0] in TYPES}
        self.names = {
            key: min(paths, key=lambda path: (path not in known, path.count('::'), path))
            for key, paths in self.paths.items()
        }
        for key, paths in self.paths.items():
            for path in paths:
                self.add_item(key, path)
        for item in self.items.values():
            if 'impl' in item['inner']:
                self.add_impl(item['inner']['impl'])
        # A program cannot name these structs, but it can read their fields.
        for key, item in self.items.items():
            if key in self.unnamed and 'struct' in item['inner']:
                self.add_fields(item, item['inner']['struct']['kind'], self.name(key), {})
        self.facts = dict(self.facts)

    def walk(self, module, prefix, parents):
        """Note every public path below a module, or below an enum whose variants are re-exported."""
        if module in parents:
            return
        kind, inner = unwrap(self.items[module]['inner'])
        for key in inner['items' if kind == 'module' else 'variants']:
            name, use = self.items[key]['name'], self.items[key]['inner'].get('use')
            if use and use['is_glob']:
                self.walk(use['id'], prefix, (*parents, module))
            elif use or name:
                name, key = (use['name'], use['id']) if use else (name, key)
                self.paths[self.resolve(key)].append(prefix + name)
                if key in self.items and 'module' in self.items[key]['inner']:
                    self.walk(key, f'{prefix}{name}::', (*parents, module))

    def resolve(self, key):
        """Return the struct that an alias renames, if the alias can do all that the struct can; otherwise `key`."""
        match self.items.get(key, {}).get('inner'):
            case {'type_alias': {'type': {'resolved_path': {'id': target, 'args': None}}}} if target in self.items:
                if 'plain' in self.items[target]['inner'].get('struct', {}).get('kind', ()):
                    return target
        return key

    def add(self, kind, path, claim='exists'):
        self.facts[f'{kind} {path}'].add(claim)

    def add_item(self, key, path):
        if key not in self.items or self.items[key]['crate_id'] != 0:
            return self.add('use', path, self.name(key))
        item = self.items[key]
        kind, inner = unwrap(item['inner'])
        if kind not in TYPES:
            return self.add_member(item, path, {})
        if path != self.names[key]:
            return self.add('use', path, self.names[key])

        scope = self.declare(inner['generics'], {})
        scope['Self'] = 'Self' if kind == 'trait' else path + enclose(list(scope.values()))
        self.add(kind, path, self.generics(inner['generics'], scope) or 'exists')
        for attribute in item['attrs']:
            if unwrap(attribute)[0] == 'repr':
                self.add('repr', path, ' '.join(str(part) for part in attribute['repr'].values() if part))
        if kind == 'enum':
            self.add_variants(item, path, scope)
        elif kind == 'trait':
            self.add_trait(inner, path, scope)
        else:
            self.add_fields(item, inner.get('kind', {'plain': inner}), path, scope)

    def add_fields(self, item, layout, path, scope):
        """Add the public fields, and the literal with which a program constructs the item or matches all of it."""
        form, inner = unwrap(layout)
        if inner is None:
            keys, is_complete, literal = [], True, 'unit'
        elif form == 'tuple':
            keys, is_complete = [key for key in inner if key is not None], None not in inner
            literal = f'({", ".join("_" for _ in inner)})'
        else:
            keys, is_complete = inner['fields'], not inner['has_stripped_fields']
            literal = '{' + ', '.join(sorted(self.items[key]['name'] for key in keys)) + '}'
        if is_complete and item['id'] not in self.unnamed and 'non_exhaustive' not in item['attrs']:
            self.add('literal', path, literal)
        for field in (self.items[key] for key in keys):
            self.add('field', f'{path}.{field["name"]}', self.type(field['inner']['struct_field'], scope))

    def add_variants(self, item, path, scope):
        inner, names = item['inner']['enum'], []
        for variant in (self.items[key] for key in inner['variants']):
            discriminant = variant['inner']['variant']['discriminant']
            names.append(variant['name'] + (f' = {discriminant["value"]}' if discriminant else ''))
            self.add_fields(variant, variant['inner']['variant']['kind'], f'{path}::{variant["name"]}', scope)
        # In their order, on which casts and a derived Ord depend.
        if not inner['has_stripped_variants'] and 'non_exhaustive' not in item['attrs']:
            self.add('variants', path, '{' + ', '.join(names) + '}')

    def add_trait(self, trait, path, scope):
        required = []
        for member in (self.items[key] for key in trait['items']):
            self.add_member(member, f'{path}::{member["name"]}', scope)
            kind, inner = unwrap(member['inner'])
            if not inner[{'function': 'has_body', 'assoc_const': 'value', 'assoc_type': 'type'}[kind]]:
                required.append(member['name'])
        self.add('required', path, '{' + ', '.join(sorted(required)) + '}')
        self.add('supertraits', path, self.bounds(trait['bounds'], scope) or 'none')
        if trait['is_dyn_compatible']:
            self.add('dyn', path)

    def add_impl(self, impl):
        trait = impl['trait']
        if impl['blanket_impl'] or impl['is_negative']:
            return
        if trait and trait['path'].split('::')[-1] in UNSTABLE_TRAITS | UNWIND_TRAITS:
            return
        scope = self.declare(impl['generics'], {})
        owner = scope['Self'] = self.type(impl['for'], scope)
        conditions = self.conditions(impl['generics'], scope)
        members = [self.items[key] for key in impl['items']]
        if not trait:
            for member in members:
                self.add_member(member, f'{owner}::{member["name"]}', scope, conditions)
            return
        types = [
            f' {member["name"]} = {self.type(member["inner"]["assoc_type"]["type"], scope)}'
            for member in members
            if 'assoc_type' in member['inner']
        ]
        self.add('impl', owner, self.path(trait, scope) + conditions + ''.join(sorted(types)))

    def add_member(self, item, path, scope, conditions=''):
        """Add an item that is not a type or a trait. `conditions` are those of the impl that it is in."""
        kind, inner = unwrap(item['inner'])
        if kind == 'function':
            scope = self.declare(inner['generics'], scope)
            text = self.signature(inner, scope) + self.generics(inner['generics'], scope)
            self.add('fn', path, text + conditions)
            if inner['header']['is_const']:
                self.add('const-fn', path)
        elif kind in ('constant', 'assoc_const'):
            self.add('const', path, self.type(inner['type'], scope) + conditions)
        elif kind == 'static':
            self.add('static', path, 'mut ' * inner['is_mutable'] + self.type(inner['type'], scope))
        elif kind == 'type_alias':
            self.add('type', path, self.type(inner['type'], self.declare(inner['generics'], scope)))
        elif kind == 'assoc_type':
            self.add('type', path, self.bounds(inner['bounds'], self.declare(inner['generics'], scope)) or 'exists')
        else:
            self.add(kind, path)

    def declare(self, generics, scope):
        """Return `scope` with the parameters of `generics`."""
        scope = dict(scope)
        for parameter in generics['params']:
            kind, inner = unwrap(parameter['kind'])
            if not inner.get('is_synthetic') and parameter['name'] != "'_":
                prefix = "'l" if kind == 'lifetime' else 'T'
                scope[parameter['name']] = f'{prefix}{sum(text.startswith(prefix) for text in scope.values())}'
        return scope

    def generics(self, generics, scope):
        parts = []
        for parameter in (parameter for parameter in generics['params'] if parameter['name'] in scope):
            kind, inner = unwrap(parameter['kind'])
            text = scope[parameter['name']] + (f': {self.type(inner["type"], scope)}' if kind == 'const' else '')
            if default := inner.get('default'):
                text += f' = {default if kind == "const" else self.type(default, scope)}'
            parts.append(text)
        return (f' for{enclose(parts)}' if parts else '') + self.conditions(generics, scope)

    def conditions(self, generics, scope):
        """Return the bounds as one `where` clause, wherever they were written."""
        found = set()
        for parameter in (parameter for parameter in generics['params'] if parameter['name'] in scope):
            inner = unwrap(parameter['kind'])[1]
            bounds = inner.get('bounds', []) + [{'outlives': name} for name in inner.get('outlives', [])]
            found |= {f'{scope[parameter["name"]]}: {self.bounds([bound], scope)}' for bound in bounds}
        for kind, inner in map(unwrap, generics['where_predicates']):
            if kind == 'bound_predicate':
                found |= {f'{self.type(inner["type"], scope)}: {self.bounds([b], scope)}' for b in inner['bounds']}
            else:
                found |= {f'{scope[inner["lifetime"]]}: {scope.get(name, name)}' for name in inner['outlives']}
        return f' where {", ".join(sorted(found))}' if found else ''

    def bounds(self, bounds, scope):
        parts = []
        for kind, inner in map(unwrap, bounds):
            if kind == 'trait_bound':
                parts.append('?' * (inner['modifier'] == 'maybe') + self.path(inner['trait'], scope))
            elif kind == 'outlives':
                parts.append(scope.get(inner, inner))
            else:
                parts.append(f'use<{", ".join(scope.get(name, name) for _, name in map(unwrap, inner))}>')
        return ' + '.join(sorted(parts))

    def signature(self, function, scope):
        header, signature = function['header'], function['sig']
        inputs = ['self: ' * (name == 'self') + self.type(value, scope) for name, value in signature['inputs']]
        prefix = 'async ' * header['is_async'] + 'unsafe ' * header['is_unsafe']
        return f'{prefix}fn({", ".join(inputs)}){self.output(signature["output"], scope)}'

    def output(self, value, scope):
        return f' -> {self.type(value, scope)}' if value and value != {'tuple': []} else ''

    def name(self, key):
        if key in self.names and key in self.items and self.items[key]['crate_id'] == 0:
            return self.names[key]
        # Rustdoc omits a type that is `pub(crate)`, but keeps an impl such as `From<Vec<ThatType>>`.
        if key not in self.definitions:
            return '(private)'
        definition = self.definitions[key]
        if definition['crate_id'] == 0:
            self.unnamed.add(key)
            return f'(private)::{definition["path"][-1]}'
        path = '::'.join(definition['path'])
        return definition['path'][-1] if path.startswith(SHORT) else f'::{path}'

    def path(self, path, scope):
        kind, inner = unwrap(path['args'] or {'angle_bracketed': {'args': [], 'constraints': []}})
        if kind == 'parenthesized':
            inputs = ', '.join(self.type(value, scope) for value in inner['inputs'])
            return f'{self.name(path["id"])}({inputs}){self.output(inner["output"], scope)}'
        arguments = [self.argument(argument, scope) for argument in inner['args']]
        if alias := self.items.get(path['id'], {}).get('inner', {}).get('type_alias'):
            return self.expand(alias, arguments)
        for constraint in inner['constraints']:
            relation, value = unwrap(constraint['binding'])
            text = f' = {self.argument(value, scope)}' if relation == 'equality' else f': {self.bounds(value, scope)}'
            arguments.append(constraint['name'] + text)
        return self.name(path['id']) + enclose([argument for argument in arguments if argument != "'_"])

    def expand(self, alias, arguments):
        """Return the type that an alias stands for."""
        scope = {}
        for parameter in alias['generics']['params']:
            kind, inner = unwrap(parameter['kind'])
            if kind == 'lifetime' and not (arguments and arguments[0].startswith("'")):
                scope[parameter['name']] = "'_"
            else:
                scope[parameter['name']] = arguments.pop(0) if arguments else self.type(inner['default'], scope)
        return self.type(alias['type'], scope)

    def argument(self, argument, scope):
        kind, inner = unwrap(argument)
        if kind == 'type':
            return self.type(inner, scope)
        text = inner if kind == 'lifetime' else inner['value'] or inner['expr']
        return scope.get(text, text)

    def type(self, value, scope):
        kind, inner = unwrap(value)
        match kind:
            case 'resolved_path':
                return self.path(inner, scope)
            case 'generic' | 'primitive':
                return scope.get(inner, inner)
            case 'tuple':
                return f'({", ".join(self.type(part, scope) for part in inner)}{"," * (len(inner) == 1)})'
            case 'slice':
                return f'[{self.type(inner, scope)}]'
            case 'array':
                return f'[{self.type(inner["type"], scope)}; {scope.get(inner["len"], inner["len"])}]'
            case 'borrowed_ref':
                lifetime = scope.get(inner['lifetime'], inner['lifetime'])
                lifetime = '' if lifetime in (None, "'_") else f'{lifetime} '
                return f'&{lifetime}{"mut " * inner["is_mutable"]}{self.type(inner["type"], scope)}'
            case 'raw_pointer':
                return f'*{"mut" if inner["is_mutable"] else "const"} {self.type(inner["type"], scope)}'
            case 'function_pointer':
                return self.signature(inner, scope)
            case 'impl_trait':
                return f'impl {self.bounds(inner, scope)}'
            case 'dyn_trait':
                parts = sorted(self.path(bound['trait'], scope) for bound in inner['traits'])
                lifetimes = [scope.get(inner['lifetime'], inner['lifetime'])] if inner['lifetime'] else []
                return f'dyn {" + ".join(parts + lifetimes)}'
            case 'qualified_path':
                trait = f' as {self.path(inner["trait"], scope)}' if inner['trait'] else ''
                return f'<{self.type(inner["self_type"], scope)}{trait}>::{inner["name"]}'
        raise ValueError(f"rustdoc's JSON has an unknown kind of type: {value}")
