//! The attribute [`macro@boxed`], which `m3_io` exports. It uses no parser, since nearly every
//! other crate waits for this one to compile.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// The lifetime of all arguments, and so of the future.
const LIFETIME: &str = "'future";

/// Makes an `async fn` return a boxed future, so that it is compiled once, in its own crate.
/// Otherwise every crate that awaits it compiles it again, with all that it awaits in turn.
///
/// `async fn f(&self) -> T { .. }` becomes
/// `fn f<'a>(&'a self) -> BoxFuture<'a, T> { Box::pin(async move { .. }) }`.
///
/// # Panics
/// If the item is not an `async fn`, or has generic parameters.
#[proc_macro_attribute]
pub fn boxed(_: TokenStream, function: TokenStream) -> TokenStream {
    let tokens = Vec::from_iter(function);
    let is_async =
        |token: &TokenTree| matches!(token, TokenTree::Ident(word) if word.to_string() == "async");
    let (before, rest) = tokens.split_at(tokens.iter().position(is_async).unwrap_or(tokens.len()));
    let [asyncness, keyword, name, arguments @ TokenTree::Group(_), returned @ .., body] = rest
    else {
        panic!("#[boxed] takes an async fn without generic parameters");
    };
    let output = match returned {
        [_dash, _angle, output @ ..] => with_lifetime(output.iter().cloned().collect()),
        _ => parse("()"),
    };

    let block = [asyncness.clone().into(), parse("move"), body.clone().into()];
    let call = [parse("Box::pin"), group(Delimiter::Parenthesis, block)];
    TokenStream::from_iter([
        before.iter().chain([keyword, name]).cloned().collect(),
        parse(&format!("<{LIFETIME}>")),
        with_lifetime(arguments.clone().into()),
        parse(&format!("-> ::m3_io::BoxFuture<{LIFETIME},")),
        output,
        parse(">"),
        group(Delimiter::Brace, call),
    ])
}

/// Gives [`LIFETIME`] to every `&` without one, and puts it in place of every `'_`.
fn with_lifetime(tokens: TokenStream) -> TokenStream {
    let is_quote = |token: &TokenTree| matches!(token, TokenTree::Punct(mark) if *mark == '\'');
    let mut tokens = tokens.into_iter().peekable();
    let mut out = TokenStream::new();

    while let Some(token) = tokens.next() {
        match &token {
            TokenTree::Group(inner) => {
                out.extend(group(inner.delimiter(), [with_lifetime(inner.stream())]))
            }
            TokenTree::Punct(mark) if *mark == '&' && !tokens.peek().is_some_and(is_quote) => {
                out.extend([token.into(), parse(LIFETIME)]);
            }
            _ if is_quote(&token) && tokens.next_if(|name| name.to_string() == "_").is_some() => {
                out.extend(parse(LIFETIME));
            }
            _ => out.extend([token]),
        }
    }
    out
}

fn group(delimiter: Delimiter, parts: impl IntoIterator<Item = TokenStream>) -> TokenStream {
    TokenTree::from(Group::new(delimiter, parts.into_iter().collect())).into()
}

fn parse(code: &str) -> TokenStream {
    code.parse().expect("the code has valid tokens")
}
