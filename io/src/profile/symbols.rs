//! Names of functions by address, from the debug information of the program's file, or at least
//! from its symbols.

use super::Function;
use super::unwind::{Module, modules};
use addr2line::Loader;
use std::borrow::Cow;

/// The loaded files with their symbols.
pub(super) struct Symbols(Vec<(Module, Option<Loader>)>);

impl Symbols {
    pub(super) fn load() -> Self {
        let load = |module: Module| {
            let path = if module.name.is_empty() { "/proc/self/exe" } else { &module.name };
            let loader = Loader::new(path).ok();
            (module, loader)
        };
        Self(modules().into_iter().map(load).collect())
    }

    /// The functions at an address: the first is inlined in the second, and so on.
    pub(super) fn find(&self, address: u64) -> Vec<Function> {
        let unnamed = || Function { name: format!("{address:#x}"), ..Function::default() };
        let Some((module, loader)) = self.0.iter().find(|(module, _)| module.has(address)) else {
            return vec![unnamed()];
        };
        let Some(loader) = loader else {
            let name = format!("{address:#x} in {}", module.name);
            return vec![Function { name, ..Function::default() }];
        };

        let in_file = address.wrapping_sub(module.bias);
        let mut functions = Vec::new();

        if let Ok(mut frames) = loader.find_frames(in_file) {
            while let Ok(Some(frame)) = frames.next() {
                let Some(function) = frame.function else { continue };
                let Ok(name) = function.demangle() else { continue };
                let location = frame.location;
                let file = location.as_ref().and_then(|location| location.file);
                functions.push(Function {
                    name: name.into_owned(),
                    file: file.unwrap_or_default().to_owned(),
                    line: location.and_then(|location| location.line).unwrap_or_default(),
                });
            }
        }

        if functions.is_empty() {
            let name = loader.find_symbol(in_file);
            let named = |name| Function {
                name: addr2line::demangle_auto(Cow::Borrowed(name), None).into_owned(),
                ..Function::default()
            };
            functions.push(name.map_or_else(unnamed, named));
        }
        functions
    }
}
