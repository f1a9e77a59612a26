//! The `#[boxed]` attribute.
//!
//! `async-recursion` and `async-trait` do the same with a `where` clause for each lifetime. The
//! compiler caches trait proofs by the clauses in scope, so each such function proves again that
//! every future below it is `Send`. One lifetime needs no clause, and the proofs are shared.

use proc_macro::TokenStream;
use quote::ToTokens;
use syn::visit_mut::VisitMut;
use syn::{
    ItemFn, Lifetime, Receiver, ReceiverKind, ReturnType, TypeReference, parse_macro_input,
    parse_quote,
};

/// Makes an `async fn` return a boxed future. An ordinary `async fn` is compiled again, with all
/// that it awaits, in each crate that awaits it. Put this on large functions that other crates
/// call. The function must have no type or lifetime parameters.
#[proc_macro_attribute]
pub fn boxed(_: TokenStream, item: TokenStream) -> TokenStream {
    let mut function = parse_macro_input!(item as ItemFn);
    let signature = &mut function.sig;
    let mut borrows = Borrows { lifetime: parse_quote!('future), found: false };
    signature.inputs.iter_mut().for_each(|input| borrows.visit_fn_arg_mut(input));
    let lifetime = borrows.found.then_some(borrows.lifetime).into_iter();
    signature
        .generics
        .params
        .extend(lifetime.clone().map(|name| -> syn::GenericParam { parse_quote!(#name) }));
    let output = match &signature.output {
        ReturnType::Default => parse_quote!(()),
        ReturnType::Type(_, output) => output.clone(),
    };
    signature.asyncness = None;
    signature.output = parse_quote! {
        -> ::core::pin::Pin<Box<dyn ::core::future::Future<Output = #output> + Send #(+ #lifetime)*>>
    };
    let body = &function.block;
    // The original braces keep the positions in error messages.
    function.block.stmts = parse_quote! {
        // Allocating first lets the compiler build the future in place, instead of copying it.
        let future = Box::write(Box::new_uninit(), async move #body);
        Box::into_pin(future)
    };
    function.into_token_stream().into()
}

/// Names the outermost elided lifetimes of the arguments. Those behind a reference outlive it
/// implicitly, and may be invariant, so they stay elided.
struct Borrows {
    lifetime: Lifetime,
    found: bool,
}

impl Borrows {
    fn name(&mut self) -> Lifetime {
        self.found = true;
        self.lifetime.clone()
    }
}

impl VisitMut for Borrows {
    fn visit_receiver_mut(&mut self, receiver: &mut Receiver) {
        match &mut receiver.kind {
            ReceiverKind::Reference(_, lifetime @ None, _) => *lifetime = Some(self.name()),
            _ => syn::visit_mut::visit_receiver_mut(self, receiver),
        }
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        if reference.lifetime.is_none() {
            reference.lifetime = Some(self.name());
        }
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = self.name();
        }
    }
}
