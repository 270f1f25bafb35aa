//! Shortens the names of local variables, private members and a module's unexported variables.
//!
//! Within each outermost function, a name is replaced everywhere or nowhere, and never by a name
//! that occurs there. Every use therefore keeps its declaration, whatever is shadowed. Declared
//! functions, classes and public methods keep their names for stack traces. A direct `eval` and a
//! variable named `__proto__` are not supported.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tree_sitter::Node;

use super::syntax::{Script, children};

/// Returns the script's code with short names.
pub(super) fn shorten(script: &Script) -> String {
    let nodes: Vec<_> = script.statements().into_iter().flat_map(descendants).collect();
    let fields = nodes.iter().filter(|node| node.kind() == "private_property_identifier");
    let mut edits = rename(script, fields.copied(), short_names().map(|name| format!("#{name}")));
    let mut covered = 0;
    for function in nodes.iter().filter(|node| parameters(**node).is_some()) {
        if function.start_byte() >= covered {
            covered = function.end_byte();
            edits.extend(rename_variables(script, *function));
        }
    }
    edits.extend(rename_module_variables(script, &nodes));
    edits.sort_by_key(|edit| edit.range.start);
    // If a function declares a variable with the same name as a module variable, both passes have
    // produced an edit for its uses. Keep the function's edit, which comes first.
    edits.dedup_by_key(|edit| edit.range.start);
    let mut code = String::new();
    let mut copied = 0;
    for Edit { range, text } in edits {
        code.extend([&script.code()[copied..range.start], &text]);
        copied = range.end;
    }
    code + &script.code()[copied..]
}

struct Edit {
    range: Range<usize>,
    text: String,
}

/// Shortens the names of the local variables of `function`. A name is left unchanged if any of its
/// uses lies outside the scopes in which `function` declares it, as the use of a global does.
fn rename_variables(script: &Script, function: Node<'_>) -> Vec<Edit> {
    let nodes = descendants(function);
    let mut scopes = BTreeMap::<_, Vec<_>>::new();
    for (pattern, scope) in nodes.iter().filter_map(|node| declaration(*node)) {
        for name in bound_names(pattern) {
            scopes.entry(script.text(name)).or_default().push(scope.clone());
        }
    }
    let is_local = |node: &Node<'_>| {
        let mut scopes = scopes.get(script.text(*node)).into_iter().flatten();
        scopes.any(|scope| scope.contains(&node.start_byte()))
    };
    let uses = || nodes.iter().copied().filter(|it| it.kind() == "identifier" || is_shorthand(*it));
    let kept: BTreeSet<_> = uses().filter(|it| !is_local(it)).map(|it| script.text(it)).collect();
    let renamed = uses().filter(|node| !kept.contains(script.text(*node)));
    rename(script, renamed, short_names().filter(|name| !kept.contains(name.as_str())))
}

/// Renames the variables that the module declares and does not export. The new names are in upper
/// case, so that no shortened local variable captures them.
fn rename_module_variables(script: &Script, nodes: &[Node<'_>]) -> Vec<Edit> {
    let is_declaration = |node: &Node<'_>| node.kind() == "lexical_declaration";
    let declarators = script.statements().into_iter().filter(is_declaration).flat_map(children);
    let names = declarators.filter_map(|declarator| declarator.child_by_field_name("name"));
    let mut private: BTreeSet<_> = names.map(|name| script.text(name)).collect();
    for specifier in nodes.iter().filter(|node| node.kind().ends_with("port_specifier")) {
        for name in children(*specifier) {
            private.remove(script.text(name));
        }
    }

    let uses = nodes.iter().copied().filter(|it| it.kind() == "identifier" || is_shorthand(*it));
    let taken: BTreeSet<_> = uses.clone().map(|node| script.text(node)).collect();
    let names = short_names().map(|name| name.to_uppercase());
    let free = names.filter(|name| !taken.contains(name.as_str()));
    rename(script, uses.filter(|node| private.contains(script.text(*node))), free)
}

/// Returns the edits that rename the identifiers in `nodes`. Each distinct old name gets the next
/// new name from `names`.
fn rename<'a>(
    script: &Script,
    nodes: impl Iterator<Item = Node<'a>>,
    mut names: impl Iterator<Item = String>,
) -> Vec<Edit> {
    let mut assigned = BTreeMap::new();
    let edit = |node: Node<'_>| {
        let old = script.text(node);
        let new = assigned.entry(old).or_insert_with(|| names.next().expect("names never run out"));
        let text = if is_shorthand(node) { format!("{old}:{new}") } else { new.clone() };
        Edit { range: node.byte_range(), text }
    };
    nodes.map(edit).collect()
}

/// Generates the short names: first single letters, then letters followed by a number, so that no
/// name is a JavaScript keyword. Frequent letters come first, because they compress best.
fn short_names() -> impl Iterator<Item = String> {
    let suffixes = std::iter::once(String::new()).chain((0_u64..).map(|number| number.to_string()));
    suffixes.flat_map(|suffix| LETTERS.chars().map(move |letter| format!("{letter}{suffix}")))
}

/// The name or destructuring pattern that `node` declares, and the byte range of its scope.
///
/// A `var` is treated as block-scoped, although it is visible in its whole function. That is safe:
/// a use outside the returned range only keeps the name from being shortened.
fn declaration(node: Node<'_>) -> Option<(Node<'_>, Range<usize>)> {
    let field = |name| node.child_by_field_name(name);
    match node.kind() {
        "variable_declarator" => Some((field("name")?, node.parent()?.parent()?.byte_range())),
        "for_in_statement" => {
            field("left").filter(|_| field("kind").is_some()).zip(Some(node.byte_range()))
        }
        "catch_clause" => field("parameter").zip(Some(node.byte_range())),
        // A function's parameters are in scope from the parameter list onwards. That excludes a
        // method's computed name (`[key]() {}`), which precedes them and cannot refer to them.
        _ => parameters(node).map(|list| (list, list.start_byte()..node.end_byte())),
    }
}

/// A function's parameters, or `None` for any other node.
fn parameters(node: Node<'_>) -> Option<Node<'_>> {
    let single = node.child_by_field_name("parameter").filter(|_| node.kind() == "arrow_function");
    single.or_else(|| node.child_by_field_name("parameters"))
}

/// The names that a pattern declares, without those in its default values and computed keys.
fn bound_names(pattern: Node<'_>) -> Vec<Node<'_>> {
    let parts = match pattern.kind() {
        "identifier" | "shorthand_property_identifier_pattern" => return vec![pattern],
        "assignment_pattern" | "object_assignment_pattern" => {
            Vec::from_iter(pattern.child_by_field_name("left"))
        }
        "pair_pattern" => Vec::from_iter(pattern.child_by_field_name("value")),
        _ => children(pattern),
    };
    parts.into_iter().flat_map(bound_names).collect()
}

fn is_shorthand(node: Node<'_>) -> bool {
    node.kind().starts_with("shorthand_property_identifier")
}

/// `node` and all nodes in it, in source order.
fn descendants(node: Node<'_>) -> Vec<Node<'_>> {
    std::iter::once(node).chain(children(node).into_iter().flat_map(descendants)).collect()
}

const LETTERS: &str = "etnrisoalcudhpfmgvywbkxqjz";

#[cfg(test)]
mod tests {
    use super::*;

    fn check(cases: &[(&str, &str)]) {
        for (code, expected) in cases {
            assert_eq!(shorten(&Script::parse("test.js", code).expect(code)), *expected);
        }
    }

    #[test]
    fn every_kind_of_local_name_is_shortened() {
        check(&[
            ("function f(one,[two=one],...rest){}", "function f(e,[t=e],...n){}"),
            ("one=>{const two=`${one}`;return two.one}", "e=>{const t=`${e}`;return t.one}"),
            (
                "({one,two=1,key:three})=>({one,three})",
                "({one:e,two:t=1,key:n})=>({one:e,three:n})",
            ),
            (
                "()=>{for(const one of all)try{}catch(two){}}",
                "()=>{for(const e of all)try{}catch(t){}}",
            ),
            ("class A{#one;f(it){#one in it&&it.#one}}", "class A{#e;f(e){#e in e&&e.#e}}"),
        ]);
    }

    #[test]
    fn a_name_that_also_refers_to_the_outside_is_kept() {
        for code in [
            "export const top=1;for(const item of top);",
            "()=>{{const fetch=1}fetch()}",
            "()=>{for(outer of all);}",
            "()=>{const{[key]:[]=fallback}=all}",
            "({[key](key){}})",
            "()=>{function inner(){}class Inner{}}",
        ] {
            check(&[(code, code)]);
        }
        check(&[("(one=two)=>{const two=1}", "(e=two)=>{const two=1}")]);
    }

    #[test]
    fn only_variables_that_stay_in_the_module_are_shortened() {
        check(&[
            ("const MAX=1;f(E,{MAX},it=>MAX+it.MAX)", "const T=1;f(E,{MAX:T},e=>T+e.MAX)"),
            ("const MAX=1;MAX=>MAX", "const E=1;e=>e"),
            (
                "export const MIN=0;const MAX=1;export{MAX}",
                "export const MIN=0;const MAX=1;export{MAX}",
            ),
        ]);
    }

    #[test]
    fn a_new_name_captures_nothing() {
        check(&[("one=>e+one", "t=>e+t"), ("one=>e=>one+e", "e=>t=>e+t")]);
    }
}
