"""Changes with which the API check tests itself: the source of a module before and after."""

# The third part is the kind of subject that the check must name.
BREAKS = {
    'added_variant': ('pub enum E { A }', 'pub enum E { A, B }', 'variants'),
    'added_hidden_variant': ('pub enum E { A }', 'pub enum E { A, #[doc(hidden)] B }', 'variants'),
    'reordered_variants': ('pub enum E { A, B }', 'pub enum E { B, A }', 'variants'),
    'variant_field_type': ('pub enum E { A(u8) }', 'pub enum E { A(u16) }', 'field'),
    'added_variant_field': ('pub enum E { A { a: u8 } }', 'pub enum E { A { a: u8, b: u8 } }', 'literal'),
    'non_exhaustive_enum': ('pub enum E { A }', '#[non_exhaustive] pub enum E { A }', 'variants'),
    'non_exhaustive_struct': ('pub struct S { pub a: u8 }', '#[non_exhaustive] pub struct S { pub a: u8 }', 'literal'),
    'field_type': ('pub struct S { pub a: Option<u32> }', 'pub struct S { pub a: Option<u64> }', 'field'),
    'added_field': ('pub struct S { pub a: u8 }', 'pub struct S { pub a: u8, pub b: u8 }', 'literal'),
    'added_private_field': ('pub struct S { pub a: u8 }', 'pub struct S { pub a: u8, b: u8 }', 'literal'),
    'private_tuple_field': ('pub struct S(pub u8);', 'pub struct S(pub(crate) u8);', 'field'),
    'hidden_function': ('#[doc(hidden)] pub fn f(_: u8) {}', '#[doc(hidden)] pub fn f(_: i8) {}', 'fn'),
    'receiver': (
        'pub struct S; impl S { pub fn f(&self) {} }',
        'pub struct S; impl S { pub fn f(&mut self) {} }',
        'fn',
    ),
    'private_method': ('pub struct S; impl S { pub fn f() {} }', 'pub struct S; impl S { pub(crate) fn f() {} }', 'fn'),
    'added_bound': ('pub fn f<T>(_: T) {}', 'pub fn f<T>(_: T) where T: Send {}', 'fn'),
    'added_bound_of_impl': (
        'pub struct S<T>(T); impl<T> S<T> { pub fn f() {} }',
        'pub struct S<T>(T); impl<T: Send> S<T> { pub fn f() {} }',
        'fn',
    ),
    'static_lifetime': ('pub fn f(_: &str) {}', "pub fn f(_: &'static str) {}", 'fn'),
    'made_async': ('pub fn f() {}', 'pub async fn f() {}', 'fn'),
    'lost_const': ('pub const fn f() {}', 'pub fn f() {}', 'const-fn'),
    'array_length': (
        'const N: usize = 1; pub const A: [u8; N] = [0; N];',
        'const N: usize = 2; pub const A: [u8; N] = [0; N];',
        'const',
    ),
    'static_type': ('pub static A: u8 = 0;', 'pub static A: u16 = 0;', 'static'),
    'private_alias': ('type A = u8; pub fn f(_: A) {}', 'type A = u16; pub fn f(_: A) {}', 'fn'),
    'lost_derive': ('#[derive(Clone)] pub struct S;', 'pub struct S;', 'impl'),
    'lost_send': ('pub struct S(u8);', 'pub struct S(std::rc::Rc<u8>);', 'impl'),
    'associated_type': (
        'pub struct S; impl Iterator for S { type Item = u8; fn next(&mut self) -> Option<u8> { None } }',
        'pub struct S; impl Iterator for S { type Item = i8; fn next(&mut self) -> Option<i8> { None } }',
        'impl',
    ),
    'required_method': ('pub trait T {}', 'pub trait T { fn f(&self); }', 'required'),
    'added_supertrait': ('pub trait T {}', 'pub trait T: Send {}', 'supertraits'),
    'lost_path': ('pub mod a { pub struct S; } pub use a::S;', 'mod a { pub struct S; } pub use a::S;', 'use'),
    'split_type': ('pub mod a { pub struct S; } pub use a::S;', 'pub mod a { pub struct S; } pub struct S;', 'use'),
    'namesake': (
        'pub mod a { pub struct S; } pub struct S; pub fn f(_: S) {}',
        'pub mod a { pub struct S; } pub struct S; pub fn f(_: a::S) {}',
        'fn',
    ),
    'alias_of_tuple_struct': ('pub struct S(pub u8);', 'pub struct T(pub u8); pub type S = T;', 'literal'),
    'foreign_namesake': ('pub fn f(_: std::io::Error) {}', 'pub fn f(_: std::fmt::Error) {}', 'fn'),
}

COMPATIBLE = {
    'conversion_from_private_type': (
        'pub struct A;',
        'pub struct A; pub(crate) struct B; impl From<Vec<B>> for A { fn from(_: Vec<B>) -> A { A } }',
    ),
    'moved_to_private_module': (
        'pub struct S; impl S { pub fn new() -> Self { S } } pub fn f(_: S) {}',
        '''mod compat { pub struct S; pub fn f(_: S) {} } pub use compat::{S, f};
           mod methods { impl super::S { pub fn new() -> super::S { super::S } } }''',
    ),
    'shorter_path': (
        'pub mod a { pub struct S; pub fn f(_: S) {} }',
        'pub struct Renamed; pub mod a { pub use super::Renamed as S; pub fn f(_: S) {} }',
    ),
    'moved_module': ('pub mod a { pub enum E { A } }', 'pub mod b { pub mod a { pub enum E { A } } } pub use b::a;'),
    'glob': ('pub fn f() {}', 'mod a { pub fn f() {} } pub use a::*;'),
    'made_hidden': ('pub mod a { pub struct S(pub u8); }', '#[doc(hidden)] pub mod a { pub struct S(pub u8); }'),
    'renamed_parameters': (
        "pub fn f<'a, T: Send + Sync>(a: &'a T) {}",
        "pub fn f<'b, U>(b: &'b U) where U: Sync + Send {}",
    ),
    'alias': ('pub fn f(_: Vec<u8>) {}', 'pub type A<T> = Vec<T>; pub fn f(_: A<u8>) {}'),
    'renamed_struct': ('pub struct S { pub a: u8 }', 'pub struct T { pub a: u8 } pub type S = T;'),
    'field_beside_private': ('pub struct S { pub a: u8, b: u8 }', 'pub struct S { pub a: u8, b: u16, pub c: u8 }'),
    'additions': (
        'pub struct S; pub trait T {} pub fn f() {}',
        '#[derive(Clone)] pub struct S; pub trait T { fn g(&self) {} } pub const fn f() {} pub fn g() {}',
    ),
}
