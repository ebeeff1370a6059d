//! The attribute with which a test declares its needs.
//!
//! Test runners select by name. So the attribute puts the needs into the name, where `.config/nextest.toml` finds them.

use std::collections::BTreeSet;

use proc_macro::TokenStream;
use quote::{format_ident, quote};
use syn::punctuated::Punctuated;
use syn::{ItemFn, LitStr, ReturnType, Token, parse_macro_input};

/// Skips a test unless the machine meets these needs, which `drover_chaos::skip::unless` lists. It must stand above `#[test]`.
///
/// With `#[needs("psql", "python:pandas")]`, the test `claim` is named `claim::needs_psql_and_python`.
#[proc_macro_attribute]
pub fn needs(needs: TokenStream, test: TokenStream) -> TokenStream {
    let needs = parse_macro_input!(needs with Punctuated::<LitStr, Token![,]>::parse_terminated);
    let mut function = parse_macro_input!(test as ItemFn);
    let is_test = |it: &syn::Attribute| it.path().segments.iter().any(|it| it.ident == "test");
    let Some(position) = function.attrs.iter().position(is_test) else {
        return quote!(compile_error!("put #[needs] above the attribute of a test");).into();
    };
    let test = function.attrs.remove(position);

    let words: BTreeSet<_> = needs.iter().map(|need| word(&need.value())).collect();
    let name = format_ident!("needs_{}", Vec::from_iter(words).join("_and_"));
    let (claim, asyncness) = (&function.sig.ident, function.sig.asyncness);
    let wait = asyncness.map(|_| quote!(.await));
    let check = matches!(function.sig.output, ReturnType::Type(..)).then(|| quote!(?));
    quote! {
        #[allow(clippy::unwrap_used, reason = "this is the body of a test")]
        #function

        mod #claim {
            #test
            #asyncness fn #name() -> ::anyhow::Result<()> {
                if !::drover_chaos::skip::unless(&[#needs]) {
                    super::#claim() #wait #check;
                }
                Ok(())
            }
        }
    }
    .into()
}

/// The part of a need before its colon, as it may stand in an identifier.
fn word(need: &str) -> String {
    need.split(':').next().unwrap_or(need).replace('-', "_")
}
