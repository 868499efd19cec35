//! What the product code of a source file refers to. Test-only code is left out.

use proc_macro2::{TokenStream, TokenTree};
use std::collections::BTreeSet;
use syn::visit::{self, Visit};
use syn::{Attribute, Ident, UseTree, Visibility};

/// How a module refers to another one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// In an expression or a type.
    Inline,
    /// By a `use`.
    Import,
    /// By a `pub use`. The module may not use the name otherwise.
    Export,
}

#[derive(Default)]
pub struct Source {
    /// Paths as they are written, without renames.
    pub paths: Vec<(Vec<String>, Kind)>,
    /// Names outside of `use` lines.
    pub words: BTreeSet<String>,
    pub test_modules: Vec<String>,
}

impl Source {
    pub fn parse(text: &str) -> Source {
        let mut source = Source::default();
        source.visit_file(&syn::parse_file(text).unwrap());
        source
    }

    fn add_use(&mut self, tree: &UseTree, mut path: Vec<String>, kind: Kind) {
        let (name, rest) = match tree {
            UseTree::Group(group) => {
                return group.items.iter().for_each(|it| self.add_use(it, path.clone(), kind));
            }
            UseTree::Path(it) => (Some(&it.ident), Some(&it.tree)),
            UseTree::Name(it) => (Some(&it.ident), None),
            UseTree::Rename(it) => (Some(&it.ident), None),
            UseTree::Glob(_) => (None, None),
        };
        path.extend(name.map(Ident::to_string));
        match rest {
            Some(rest) => self.add_use(rest, path, kind),
            None => self.paths.push((path, kind)),
        }
    }

    fn add_inline(&mut self, path: Vec<String>) {
        self.words.extend(path.iter().cloned());
        if path.len() > 1 {
            self.paths.push((path, Kind::Inline));
        }
    }
}

fn is_for_tests(attributes: &[Attribute]) -> bool {
    let lists = attributes.iter().filter_map(|it| it.meta.require_list().ok());
    let mut texts =
        lists.filter(|it| it.path.is_ident("cfg")).map(|it| it.tokens.to_string().replace(' ', ""));
    texts.any(|text| text.starts_with("test") || text.starts_with("any(test,"))
}

/// Defines methods that leave out test-only nodes.
macro_rules! visit_product {
    ($($method:ident($node:ident: $type:ident);)*) => {$(
        fn $method(&mut self, $node: &syn::$type) {
            if !is_for_tests(&$node.attrs) {
                visit::$method(self, $node);
            }
        }
    )*};
}

impl Visit<'_> for Source {
    visit_product! {
        visit_item_fn(it: ItemFn);
        visit_item_const(it: ItemConst);
        visit_item_static(it: ItemStatic);
        visit_item_type(it: ItemType);
        visit_item_struct(it: ItemStruct);
        visit_item_enum(it: ItemEnum);
        visit_item_trait(it: ItemTrait);
        visit_item_impl(it: ItemImpl);
        visit_item_macro(it: ItemMacro);
        visit_impl_item_fn(it: ImplItemFn);
        visit_field(it: Field);
        visit_field_value(it: FieldValue);
        visit_variant(it: Variant);
        visit_arm(it: Arm);
        visit_local(it: Local);
        visit_expr_block(it: ExprBlock);
        visit_expr_call(it: ExprCall);
        visit_expr_if(it: ExprIf);
    }

    fn visit_item_mod(&mut self, item: &syn::ItemMod) {
        match is_for_tests(&item.attrs) {
            true => self.test_modules.push(item.ident.to_string()),
            false => visit::visit_item_mod(self, item),
        }
    }

    fn visit_item_use(&mut self, item: &syn::ItemUse) {
        if !is_for_tests(&item.attrs) {
            let kind =
                if matches!(item.vis, Visibility::Inherited) { Kind::Import } else { Kind::Export };
            self.add_use(&item.tree, Vec::new(), kind);
        }
    }

    fn visit_path(&mut self, path: &syn::Path) {
        self.add_inline(path.segments.iter().map(|it| it.ident.to_string()).collect());
        visit::visit_path(self, path);
    }

    /// `pub(in path)` is no dependency.
    fn visit_visibility(&mut self, _: &Visibility) {}

    /// Finds the paths in the arguments of macros, except that of a visibility.
    fn visit_token_stream(&mut self, tokens: &TokenStream) {
        if matches!(tokens.clone().into_iter().next(), Some(TokenTree::Ident(word)) if word == "in")
        {
            return;
        }
        let (mut path, mut colons) = (Vec::new(), 0);
        for token in tokens.clone() {
            match token {
                TokenTree::Punct(it) if it.as_char() == ':' => colons += 1,
                token => {
                    if std::mem::take(&mut colons) != 2 {
                        self.add_inline(std::mem::take(&mut path));
                    }
                    match token {
                        TokenTree::Ident(name) => path.push(name.to_string()),
                        TokenTree::Group(group) => self.visit_token_stream(&group.stream()),
                        _ => {}
                    }
                }
            }
        }
        self.add_inline(path);
    }
}

#[test]
fn sources_are_understood() {
    let source = Source::parse(
        r#"use crate::a::{b::C, d as e, self}; // use crate::no;
        #[cfg(test)] mod tests { use crate::never; pub fn t() {} }
        #[cfg(test)] use x::y;
        pub struct S { pub f: u8, pub(crate) g: u8 }
        impl S { pub fn m() { crate::h::i("crate::j"); assert!(k::l(1)); } pub(in crate::z) fn n() {} }"#,
    );
    assert_eq!(source.test_modules, ["tests"]);
    let paths: Vec<_> = source.paths.iter().map(|(path, _)| path.join("::")).collect();
    assert_eq!(paths, ["crate::a::b::C", "crate::a::d", "crate::a::self", "crate::h::i", "k::l"]);
}
