//! A source file as a set of named parts, so that two versions of it can be compared.

use std::{collections::BTreeMap, ops::Range};

use proc_macro2::{TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::{
    Attribute, Block, FnArg, ImplItem, Item, Pat, Signature, TraitItem, UseTree,
    spanned::Spanned as _, visit::Visit,
};

/// Attributes that do not change what code does.
const INERT_ATTRIBUTES: &[&str] = &["allow", "cold", "doc", "expect", "inline", "must_use"];

/// The parts of a file, without its tests.
#[derive(Debug, Default)]
pub(super) struct Outline {
    pub(super) source: String,
    /// By a name that other edits of the file leave as it is.
    pub(super) parts: BTreeMap<String, Part>,
    /// Where items can be added to the file (`""`) and to each module in it.
    pub(super) module_ends: BTreeMap<String, usize>,
}

/// An item, a member of an `impl` or a trait, or one name of a `use`.
#[derive(Debug, Default)]
pub(super) struct Part {
    pub(super) module: String,
    /// All that no switch can choose.
    pub(super) shape: String,
    /// The part as an item of its module, if its mere presence changes nothing.
    pub(super) as_helper: Option<String>,
    /// The expressions that a switch can choose.
    pub(super) sites: Vec<Range<usize>>,
    /// Whether the function returns `impl Trait`: versions that compile apart may not do so together.
    pub(super) is_opaque: bool,
    /// The parameters that are not in the shape: `name`, `mut name` or `_`.
    pub(super) parameters: Vec<String>,
}

/// What surrounds a part.
#[derive(Clone, Copy)]
enum Scope<'a> {
    Module,
    /// An `impl` without a trait, with its header.
    Inherent(&'a str),
    /// A trait or its `impl`, with its header.
    Trait(&'a str),
}

impl Outline {
    pub(super) fn parse(source: &str) -> syn::Result<Self> {
        let mut outline = Self {
            source: source.to_owned(),
            ..Self::default()
        };
        outline.add_module("", &syn::parse_file(source)?.items, source.len());
        Ok(outline)
    }

    fn add_module(&mut self, module: &str, items: &[Item], end: usize) {
        self.module_ends.insert(module.to_owned(), end);
        for item in items {
            match item {
                Item::Fn(it) => self.add_function(
                    module,
                    Scope::Module,
                    &it.attrs,
                    &it.vis,
                    &it.sig,
                    &it.block,
                ),
                Item::Impl(it) => self.add_impl(module, it),
                Item::Trait(it) => self.add_trait(module, it),
                Item::Mod(it) if attributes(&it.attrs).contains("cfg (test)") => {}
                Item::Mod(syn::ItemMod {
                    attrs,
                    ident,
                    content: Some((braces, items)),
                    ..
                }) => {
                    let inner = format!("{module}{} mod {ident} ", attributes(attrs));
                    self.add_fixed(module, Scope::Module, None, &inner);
                    self.add_module(&inner, items, braces.span.close().byte_range().start);
                }
                Item::Use(it) => {
                    let (visibility, colons) = (&it.vis, &it.leading_colon);
                    let start = format!(
                        "{} {}",
                        attributes(&it.attrs),
                        quote!(#visibility use #colons)
                    );
                    self.add_use(module, &start, &it.tree);
                }
                Item::Const(syn::ItemConst { ident, .. })
                | Item::Enum(syn::ItemEnum { ident, .. })
                | Item::Static(syn::ItemStatic { ident, .. })
                | Item::Struct(syn::ItemStruct { ident, .. })
                | Item::Type(syn::ItemType { ident, .. }) => {
                    self.add_fixed(module, Scope::Module, Some(ident), item);
                }
                _ => self.add_fixed(module, Scope::Module, None, item),
            }
        }
    }

    fn add_impl(&mut self, module: &str, block: &syn::ItemImpl) {
        let start = block.impl_token.span.byte_range().start;
        let end = block.brace_token.span.open().byte_range().start;
        let header = format!("{} {}", attributes(&block.attrs), &self.source[start..end]);
        let mut scope = Scope::Inherent(&header);
        if block.trait_.is_some() {
            scope = Scope::Trait(&header);
            self.add_fixed(module, scope, None, &header);
        }
        for item in &block.items {
            match item {
                ImplItem::Fn(it) => {
                    self.add_function(module, scope, &it.attrs, &it.vis, &it.sig, &it.block);
                }
                ImplItem::Const(it) => self.add_fixed(module, scope, Some(&it.ident), item),
                _ => self.add_fixed(module, scope, None, item),
            }
        }
    }

    fn add_trait(&mut self, module: &str, block: &syn::ItemTrait) {
        let (name, generics, bounds) = (&block.ident, &block.generics, &block.supertraits);
        let header = quote!(trait #name #generics: #bounds).to_string();
        let scope = Scope::Trait(&header);
        self.add_fixed(module, scope, None, &header);
        for item in &block.items {
            match item {
                TraitItem::Fn(syn::TraitItemFn {
                    attrs,
                    sig,
                    default: Some(body),
                    ..
                }) => {
                    self.add_function(module, scope, attrs, &block.vis, sig, body);
                }
                _ => self.add_fixed(module, scope, None, item),
            }
        }
    }

    fn add_use(&mut self, module: &str, start: &str, tree: &UseTree) {
        match tree {
            UseTree::Path(path) => {
                self.add_use(module, &format!("{start} {}::", path.ident), &path.tree);
            }
            UseTree::Group(group) => {
                for tree in &group.items {
                    self.add_use(module, start, tree);
                }
            }
            name => {
                let text = format!("{start} {{{}}};", name.to_token_stream());
                self.insert(
                    module,
                    Scope::Module,
                    &text,
                    Some(text.clone()),
                    Part::default(),
                );
            }
        }
    }

    /// Adds a part without a site. One with a `name` can be a helper.
    fn add_fixed(
        &mut self,
        module: &str,
        scope: Scope<'_>,
        name: Option<&syn::Ident>,
        item: &impl ToTokens,
    ) {
        let shape = essence(item.to_token_stream()).to_string();
        let text = name.map(|_| shape.clone());
        let name = name.map_or_else(|| shape.clone(), ToString::to_string);
        self.insert(
            module,
            scope,
            &name,
            text,
            Part {
                shape,
                ..Part::default()
            },
        );
    }

    fn add_function(
        &mut self,
        module: &str,
        scope: Scope<'_>,
        attrs: &[Attribute],
        visibility: &syn::Visibility,
        signature: &Signature,
        body: &Block,
    ) {
        let attrs = attributes(attrs);
        let range = body.brace_token.span.join().byte_range();
        let text = format!(
            "{attrs} {} {}",
            quote!(#visibility #signature),
            &self.source[range.clone()]
        );
        let mut part = Part::default();
        let mut signature = signature.clone();
        let mut search = OpaqueSearch::default();
        search.visit_return_type(&signature.output);
        part.is_opaque = search.has_impl_trait;
        if part.is_opaque {
            search.visit_block(body);
        }
        if signature.constness.is_some() {
            part.shape = body.to_token_stream().to_string();
        } else if search.closures.is_empty() {
            part.parameters = take_parameters(&mut signature);
            part.sites = vec![range];
        } else {
            // No two closures have the same type, so the switches go inside them.
            let mut from = range.start;
            for closure in &search.closures {
                part.shape.push_str(&self.source[from..closure.start]);
                from = closure.end;
            }
            part.shape.push_str(&self.source[from..range.end]);
            part.sites = search.closures;
        }
        // Without a trailing comma.
        signature.inputs = signature.inputs.into_iter().collect();
        part.shape = format!("{attrs} {} {}", signature.to_token_stream(), part.shape);
        self.insert(
            module,
            scope,
            &format!("fn {}", signature.ident),
            Some(text),
            part,
        );
    }

    fn insert(
        &mut self,
        module: &str,
        scope: Scope<'_>,
        name: &str,
        text: Option<String>,
        mut part: Part,
    ) {
        let (header, as_helper) = match scope {
            Scope::Module => ("", text),
            Scope::Inherent(header) => (header, text.map(|text| format!("{header} {{ {text} }}"))),
            Scope::Trait(header) => (header, None),
        };
        module.clone_into(&mut part.module);
        part.as_helper = as_helper;
        let mut key = format!("{module}{header}{name}");
        // Versions for other `cfg`s.
        while self.parts.contains_key(&key) {
            key.push('\'');
        }
        self.parts.insert(key, part);
    }
}

/// Finds `impl Trait`, and the bodies of the outermost closures and `async` blocks.
#[derive(Default)]
struct OpaqueSearch {
    has_impl_trait: bool,
    closures: Vec<Range<usize>>,
}

impl Visit<'_> for OpaqueSearch {
    fn visit_type_impl_trait(&mut self, _: &syn::TypeImplTrait) {
        self.has_impl_trait = true;
    }

    fn visit_expr_closure(&mut self, closure: &syn::ExprClosure) {
        // Two `async` blocks have different types, so the switch must stand inside the block.
        match &*closure.body {
            syn::Expr::Async(block) => self.visit_expr_async(block),
            body => self.closures.push(body.span().byte_range()),
        }
    }

    fn visit_expr_async(&mut self, block: &syn::ExprAsync) {
        self.closures
            .push(block.block.brace_token.span.join().byte_range());
    }
}

/// Replaces the plain names of parameters by `_`, and returns them.
fn take_parameters(signature: &mut Signature) -> Vec<String> {
    let mut names = Vec::new();
    for input in &mut signature.inputs {
        if let FnArg::Typed(input) = input
            && matches!(
                *input.pat,
                Pat::Wild(_)
                    | Pat::Ident(syn::PatIdent {
                        by_ref: None,
                        subpat: None,
                        ..
                    })
            )
        {
            names.push(input.pat.to_token_stream().to_string());
            *input.pat = Pat::Verbatim(quote!(_));
        }
    }
    names
}

/// The outer attributes that matter.
fn attributes(attrs: &[Attribute]) -> String {
    let outer = attrs
        .iter()
        .filter(|attr| matches!(attr.style, syn::AttrStyle::Outer));
    essence(quote!(#(#outer)*)).to_string()
}

/// The tokens without inert attributes.
fn essence(tokens: TokenStream) -> TokenStream {
    let mut kept: Vec<TokenTree> = Vec::new();
    for token in tokens {
        let TokenTree::Group(group) = token else {
            kept.push(token);
            continue;
        };
        let is_attribute =
            matches!(kept.last(), Some(TokenTree::Punct(last)) if last.as_char() == '#');
        let is_inert = |first: TokenTree| INERT_ATTRIBUTES.contains(&first.to_string().as_str());
        if is_attribute && group.stream().into_iter().next().is_some_and(is_inert) {
            kept.pop();
        } else {
            kept.push(proc_macro2::Group::new(group.delimiter(), essence(group.stream())).into());
        }
    }
    kept.into_iter().collect()
}
