//! Which file of a crate imports which, and the circles among files and among folders.
//!
//! An import is a `use`, a path that begins with `crate` or `super`, or a path that begins with a
//! child module. A name that a front page (`mod.rs`) only passes on with `use` counts for the file
//! that defines it. Tests may import what they want.

use crate::text::is_identifier;
use crate::text::leading_identifier;
use crate::text::without_comments_and_strings;
use crate::text::without_tests;
use crate::text::words;

type Path = Vec<String>;

/// A file as a module of its crate.
struct Module {
    file: String,
    /// `api`, `etcd`, `kv` for `api/etcd/kv.rs`.
    path: Path,
    /// Full paths that the file names.
    imports: Vec<Path>,
    /// The names that its `use` lines make, and the full path of each.
    names: Vec<(String, Path)>,
}

/// The groups of files that import each other, directly or through others. `files` are those of one
/// crate, with their paths below `src`.
pub(crate) fn circles(files: &[(String, String)]) -> Vec<Vec<String>> {
    let modules = modules(files);
    let names: Vec<String> = modules.iter().map(|module| module.file.clone()).collect();
    let arrows: Vec<Vec<usize>> = modules.iter().map(|module| arrows(module, &modules)).collect();
    components(&names, &arrows)
}

/// The groups of siblings that import each other, where a folder imports what any file in it does.
pub(crate) fn folder_circles(files: &[(String, String)]) -> Vec<Vec<String>> {
    let modules = modules(files);
    let mut between_siblings = vec![Vec::new(); modules.len()];
    for from in &modules {
        for to in arrows(from, &modules).into_iter().filter_map(|to| modules.get(to)) {
            let shared = from.path.iter().zip(&to.path).take_while(|(a, b)| a == b).count();
            let sibling = |path: &Path| {
                modules.iter().position(|module| path.get(..=shared) == Some(&module.path))
            };
            if let (Some(from), Some(to)) = (sibling(&from.path), sibling(&to.path)) {
                between_siblings.get_mut(from).unwrap().push(to);
            }
        }
    }
    let names: Vec<String> = modules.iter().map(|module| module.path.join("/")).collect();
    components(&names, &between_siblings)
}

/// The folders with more than `most` modules, not counting tests, each with that number.
pub(crate) fn crowded(files: &[(String, String)], most: usize) -> Vec<(String, usize)> {
    let modules = modules(files);
    let count = |folder: &Module| {
        let is_child = |it: &&Module| it.path.split_last().is_some_and(|it| it.1 == folder.path);
        (folder.file.clone(), modules.iter().filter(is_child).count())
    };
    modules.iter().map(count).filter(|(_, children)| *children > most).collect()
}

/// The strongly connected components of a graph that have a circle.
fn components(names: &[String], arrows: &[Vec<usize>]) -> Vec<Vec<String>> {
    let reached: Vec<Vec<usize>> = (0..names.len()).map(|from| reached(from, arrows)).collect();
    let reaches = |from: usize, to: usize| reached.get(from).is_some_and(|all| all.contains(&to));
    let mut circles: Vec<Vec<String>> = Vec::new();
    for (number, name) in names.iter().enumerate() {
        let is_listed = circles.iter().flatten().any(|listed| listed == name);
        if reaches(number, number) && !is_listed {
            let others = names.iter().enumerate();
            let circle = others.filter(|(it, _)| reaches(number, *it) && reaches(*it, number));
            circles.push(circle.map(|(_, name)| name.clone()).collect());
        }
    }
    circles
}

/// The files that other than test code declares.
fn modules(files: &[(String, String)]) -> Vec<Module> {
    let strip = |source: &String| without_tests(&without_comments_and_strings(source));
    let code: Vec<(&String, Path, String)> =
        files.iter().map(|(file, source)| (file, path_of(file), strip(source))).collect();
    let is_declared = |path: &Path| {
        let Some((name, parent)) = path.split_last() else { return true };
        code.iter().any(|(_, path, code)| path == parent && children(code).any(|it| it == name))
    };
    let declared = code.iter().filter(|(_, path, _)| is_declared(path));
    declared.map(|(file, path, code)| Module::read(file, path, code)).collect()
}

fn path_of(file: &str) -> Path {
    let mut path: Path =
        file.trim_end_matches(".rs").split('/').map(|part| part.to_owned()).collect();
    path.pop_if(|last| ["mod", "lib", "main"].contains(&last.as_str()));
    path
}

/// The modules that a file declares: `mod name;`.
fn children(code: &str) -> impl Iterator<Item = &str> {
    words(code).filter(|word| word.text == "mod").filter_map(|word| {
        let name = leading_identifier(word.after.trim_start());
        let rest = word.after.trim_start().strip_prefix(name)?;
        rest.starts_with(';').then_some(name)
    })
}

impl Module {
    fn read(file: &str, path: &Path, code: &str) -> Self {
        let children: Vec<&str> = children(code).collect();
        let mut imports = Vec::new();
        let mut names = Vec::new();
        let mut rest = code;
        let begins = |word: &crate::text::Word<'_>| {
            // `pub(in crate::shelf)` says where a name may be used, and imports nothing.
            let is_visibility = word.before.ends_with("(in ");
            let is_first = !word.before.ends_with("::") && word.after.starts_with("::");
            let is_known = ["crate", "super"].contains(&word.text) || children.contains(&word.text);
            word.text == "use" || (is_first && is_known && !is_visibility)
        };
        while let Some(word) = words(rest).find(begins) {
            if word.text == "use" {
                let (tree, after) = word.after.split_once(';').unwrap_or((word.after, ""));
                for (name, used) in branches(tree) {
                    if let Some(full) = full_path(&used, path, &children) {
                        imports.push(full.clone());
                        names.push((name, full));
                    }
                }
                rest = after;
            } else {
                let end = word.after.find(|c| !is_identifier(c) && c != ':');
                let (tail, after) = word.after.split_at(end.unwrap_or(word.after.len()));
                let named: Path = segments(&format!("{}{tail}", word.text));
                imports.extend(full_path(&named, path, &children));
                rest = after;
            }
        }
        Self { file: file.to_owned(), path: path.clone(), imports, names }
    }
}

fn segments(path: &str) -> Path {
    path.split("::").map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// The paths of a `use`, each with the name that it makes: `a::{b, c::d as e}` has two.
fn branches(tree: &str) -> Vec<(String, Path)> {
    let mut found = Vec::new();
    for branch in split_at_commas(tree) {
        if let Some((stem, group)) = branch.split_once('{') {
            let group = group.rsplit_once('}').map_or(group, |(group, _)| group);
            found.extend(branches(group).into_iter().map(|(name, path)| {
                let mut full = segments(stem);
                full.extend(path);
                (name, full)
            }));
        } else {
            let (path, alias) = branch.split_once(" as ").unwrap_or((branch, ""));
            let mut path = segments(path);
            path.pop_if(|last| last == "self");
            let last = path.last().cloned().unwrap_or_default();
            let name = if alias.is_empty() { last } else { alias.trim().to_owned() };
            found.push((name, path));
        }
    }
    found
}

fn split_at_commas(tree: &str) -> Vec<&str> {
    let mut depth = 0_usize;
    let parts = tree.split(|c| {
        match c {
            '{' => depth += 1,
            '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        c == ',' && depth == 0
    });
    parts.map(str::trim).filter(|part| !part.is_empty()).collect()
}

/// A path from the root of the crate; `None` if it leads into another crate.
fn full_path(path: &[String], module: &Path, children: &[&str]) -> Option<Path> {
    let mut base = module.clone();
    let mut rest = path.iter().peekable();
    match rest.peek()?.as_str() {
        "crate" => base.clear(),
        "super" | "self" => {}
        child if children.contains(&child) => {
            base.extend(rest.cloned());
            return Some(base);
        }
        _ => return None,
    }
    while let Some(step) = rest.next_if(|step| ["crate", "super", "self"].contains(&step.as_str()))
    {
        if step == "super" {
            base.pop();
        }
    }
    base.extend(rest.cloned());
    Some(base)
}

/// The numbers of the files that a file imports.
fn arrows(module: &Module, modules: &[Module]) -> Vec<usize> {
    let targets = module.imports.iter().filter_map(|path| definer(path, modules, 0));
    targets.filter(|target| modules.get(*target).is_some_and(|it| it.file != module.file)).collect()
}

/// The number of the file that defines what a full path names.
fn definer(path: &[String], modules: &[Module], steps: usize) -> Option<usize> {
    let is_prefix = |module: &&(usize, &Module)| path.starts_with(&module.1.path);
    let candidates: Vec<(usize, &Module)> = modules.iter().enumerate().collect();
    let deepest = candidates.iter().filter(is_prefix).rev().max_by_key(|(_, it)| it.path.len());
    let (number, module) = deepest?;
    let Some((name, below)) = path.split_at(module.path.len()).1.split_first() else {
        return Some(*number);
    };
    let passed_on = module.names.iter().find(|(made, _)| made == name);
    match passed_on {
        // The bound ends a name that is passed on in a circle.
        Some((_, full)) if steps < 8 => {
            let full: Path = full.iter().chain(below).cloned().collect();
            definer(&full, modules, steps + 1)
        }
        _ => Some(*number),
    }
}

/// The files that can be reached from a file by at least one arrow.
fn reached(from: usize, arrows: &[Vec<usize>]) -> Vec<usize> {
    let mut open = vec![from];
    let mut reached = Vec::new();
    while let Some(file) = open.pop() {
        for next in arrows.get(file).into_iter().flatten() {
            if !reached.contains(next) {
                reached.push(*next);
                open.push(*next);
            }
        }
    }
    reached
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owned(files: &[(&str, &str)]) -> Vec<(String, String)> {
        files.iter().map(|(file, source)| ((*file).to_owned(), (*source).to_owned())).collect()
    }

    fn found(files: &[(&str, &str)]) -> Vec<Vec<String>> {
        circles(&owned(files))
    }

    #[test]
    fn folders_make_a_circle_although_their_files_do_not() {
        let files = |bottom| {
            owned(&[
                ("etcd/kv.rs", "use crate::rpc::unary;"),
                ("etcd/mod.rs", "pub mod kv;\npub mod status;"),
                ("etcd/status.rs", "pub struct Status;"),
                ("lib.rs", "mod etcd;\nmod rpc;"),
                ("rpc.rs", bottom),
            ])
        };
        let tangled = files("use crate::etcd::status::Status;");
        assert!(circles(&tangled).is_empty());
        assert_eq!(folder_circles(&tangled), [["etcd", "rpc"]]);
        assert!(folder_circles(&files("")).is_empty());
    }

    #[test]
    fn a_crowded_folder_is_found() {
        let front = "mod a;\nmod b;\n#[cfg(test)]\nmod tests;";
        let files = owned(&[("a.rs", ""), ("b.rs", ""), ("lib.rs", front), ("tests.rs", "")]);
        assert_eq!(crowded(&files, 1), [("lib.rs".to_owned(), 2)]);
        assert!(crowded(&files, 2).is_empty());
    }

    #[test]
    fn a_circle_is_found_however_it_is_written() {
        for (a, b) in [
            ("use crate::shelf::b::B;", "use crate::shelf::a::A;"),
            ("use super::b;", "use super::{\n    a::{A, Other as It},\n};"),
            ("fn f() { super::b::g() }", "fn f() -> crate::shelf::a::A {}"),
            ("use crate::shelf::B;", "use crate::{shelf::A, other::C};"),
        ] {
            let front = "mod a;\nmod b;\npub use a::A;\npub use b::B;";
            let files = [
                ("lib.rs", "mod shelf;\nmod other;"),
                ("other.rs", "pub struct C;"),
                ("shelf/a.rs", a),
                ("shelf/b.rs", b),
                ("shelf/mod.rs", front),
            ];
            assert_eq!(found(&files), [["shelf/a.rs", "shelf/b.rs"]], "{a} {b}");
        }
    }

    #[test]
    fn a_front_page_with_logic_makes_a_circle() {
        let child = ("shelf/a.rs", "use super::Shared;\npub fn f() {}");
        let logic = ("shelf/mod.rs", "mod a;\npub struct Shared;\nfn g() { a::f() }");
        let root = ("lib.rs", "mod shelf;");
        assert_eq!(found(&[root, child, logic]), [["shelf/a.rs", "shelf/mod.rs"]]);
    }

    #[test]
    fn arrows_in_one_direction_and_tests_make_none() {
        let files = [
            ("a.rs", "use crate::b::B;\nuse std::a;\n// use crate::c;\npub struct A;"),
            ("a_tests.rs", "use super::*;\nuse crate::c::C;"),
            ("b.rs", "use crate::c::C;\n#[cfg(test)]\nmod tests {\n    use crate::a::A;\n}"),
            ("c.rs", "pub struct C;\npub(in crate::a) fn f() {}\n#[cfg(test)]\nuse crate::a::A;"),
            ("lib.rs", "mod a;\nmod b;\npub mod c;\npub use a::A;"),
        ];
        assert_eq!(found(&files), Vec::<Vec<String>>::new());
    }
}
