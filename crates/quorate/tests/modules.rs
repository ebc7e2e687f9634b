//! There are no circles among the files of a crate: if one file imports another, directly or through others, that one
//! does not import it. The store's folders import one way too, and only one of them knows Redis's commands.
//!
//! ```text
//! cargo test --workspace --test nodes modules::                                    # the crates in CHECKED
//! cargo test --workspace --test nodes modules:: -- --ignored --nocapture           # every crate: circles, and what is largest
//! ```
//!
//! A file imports what a `use` or a path with `::` names. The import counts from the file that defines the name, even
//! if another file passes it on. Declaring a module (`mod a;`) and passing a name on (`pub use a::A;`) are not imports.
//! Tests are left out.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};

use proc_macro2::{Delimiter, Spacing, Span, TokenStream, TokenTree};

/// The crates that are checked.
const CHECKED: &[&str] = &[
    "models/redis",
    "testing/sim",
    "cluster/store",
    "cluster/redis-shard",
];

/// The store's folders and the files beside them. Each imports only those before it.
const STORE_LAYERS: &str = "time api error shared opaque options records pending model io service outage workers host replica shards \
                            requests snapshots membership replay repair users control start store plugin redis_hooks";

/// The folders and files of the Redis model. Each imports only those before it.
const REDIS_LAYERS: &str = "text error layout routing keys collections json bloom encodings key_stats gc documents ops commands \
                            apply preload query waits sizes request scripts sessions dedicated watches changed_keys cross_shard \
                            limit_errors backup snapshot";

/// Structs whose fields are counted, with their crates.
const STRUCTS: &[(&str, &str)] = &[
    ("cluster/store", "Store"),
    ("cluster/store", "Replica"),
    ("cluster/store", "Host"),
    ("frontends/resp", "ClientSession"),
    ("server", "Reactor"),
    ("testing/sim", "World"),
];

/// A word or a sign, with its line. Literals and lifetimes are not tokens, nor is the text of comments.
#[derive(Clone, Debug)]
struct Token {
    text: String,
    line: usize,
}

fn tokens(source: &str) -> Vec<Token> {
    let mut found = Vec::new();
    flatten(source.parse().unwrap(), &mut found);
    found
}

fn flatten(stream: TokenStream, found: &mut Vec<Token>) {
    let token = |text: &str, span: Span| Token {
        text: text.to_owned(),
        line: span.start().line,
    };
    let is_colon = |tree: &TokenTree| matches!(tree, TokenTree::Punct(sign) if sign.as_char() == ':');
    let mut trees = stream.into_iter().peekable();
    while let Some(tree) = trees.next() {
        match &tree {
            TokenTree::Group(group) => {
                let (open, close) = match group.delimiter() {
                    Delimiter::Brace => ("{", "}"),
                    Delimiter::Bracket => ("[", "]"),
                    Delimiter::Parenthesis | Delimiter::None => ("(", ")"),
                };
                found.push(token(open, group.span_open()));
                flatten(group.stream(), found);
                found.push(token(close, group.span_close()));
            }
            TokenTree::Punct(sign) if sign.as_char() == '\'' => drop(trees.next()),
            TokenTree::Punct(sign)
                if is_colon(&tree)
                    && sign.spacing() == Spacing::Joint
                    && trees.next_if(is_colon).is_some() =>
            {
                found.push(token("::", sign.span()));
            }
            TokenTree::Punct(_) | TokenTree::Ident(_) => found.push(token(&tree.to_string(), tree.span())),
            TokenTree::Literal(_) => {}
        }
    }
}

fn starts_with(tokens: &[Token], words: &[&str]) -> bool {
    tokens.len() >= words.len() && tokens.iter().zip(words).all(|(token, word)| token.text == *word)
}

/// The number of tokens of the item that begins here: up to its `;`, or to the end of its block.
fn item_len(tokens: &[Token]) -> usize {
    let mut depth = 0;
    for (at, token) in tokens.iter().enumerate() {
        match token.text.as_str() {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" => depth -= 1,
            "}" if depth == 1 => return at + 1,
            "}" => depth -= 1,
            ";" if depth == 0 => return at + 1,
            _ => {}
        }
    }
    tokens.len()
}

/// The path to which a `use` binds a name. The name `*` stands for everything there.
#[derive(Clone, Debug)]
struct Import {
    name: String,
    path: Vec<String>,
    is_passed_on: bool,
}

/// Reads the tree of a `use`. Returns its number of tokens.
fn read_tree(tokens: &[Token], prefix: &[String], found: &mut Vec<Import>) -> usize {
    let (mut at, mut path) = (0, prefix.to_vec());
    loop {
        match tokens[at].text.as_str() {
            "{" => {
                at += 1;
                while tokens[at].text != "}" {
                    at += read_tree(&tokens[at..], &path, found);
                    at += usize::from(tokens[at].text == ",");
                }
                return at + 1;
            }
            "::" => at += 1,
            word => {
                path.push(word.to_owned());
                at += 1;
                if tokens[at].text != "::" {
                    break;
                }
            }
        }
    }
    path.pop_if(|last| last == "self" && !prefix.is_empty());
    let mut name = path.last().cloned().unwrap_or_default();
    if name == "*" {
        path.pop();
    }
    if tokens[at].text == "as" {
        name = tokens[at + 1].text.clone();
        at += 2;
    }
    found.push(Import {
        name,
        path,
        is_passed_on: false,
    });
    at
}

/// A source file without its tests.
#[derive(Debug, Default)]
struct File {
    name: String,
    /// The path of its module, such as `["world", "turn"]`.
    module: Vec<String>,
    lines: usize,
    /// Its tokens without the imports.
    tokens: Vec<Token>,
    imports: Vec<Import>,
    /// The names that it defines.
    items: BTreeSet<String>,
    /// The modules that exist only for tests.
    test_modules: Vec<String>,
}

impl File {
    fn read(name: &str, source: &str) -> Self {
        let mut module: Vec<String> = name
            .trim_end_matches(".rs")
            .split('/')
            .map(str::to_owned)
            .collect();
        module.pop_if(|last| ["mod", "lib"].contains(&last.as_str()));
        let mut file = Self {
            name: name.to_owned(),
            module,
            lines: source.lines().count(),
            ..Self::default()
        };
        let (all, mut at, mut depth) = (tokens(source), 0, 0);
        while at < all.len() {
            let here = &all[at..];
            let before = at.checked_sub(1).map_or("", |before| &all[before].text);
            match here[0].text.as_str() {
                "#" if starts_with(here, &["#", "[", "cfg", "(", "test", ")", "]"]) => {
                    let len = 7 + item_len(&here[7..]);
                    let last = &here[len - 1];
                    file.lines -= last.line - here[0].line + 1;
                    if let Some(module) = here[..len].iter().position(|token| token.text == "mod")
                        && last.text == ";"
                    {
                        file.test_modules.push(here[module + 1].text.clone());
                    }
                    at += len;
                    continue;
                }
                // This is not the `use<>` in a type.
                "use" if here[1].text != "<" => {
                    let first = file.imports.len();
                    at += 1 + read_tree(&here[1..], &[], &mut file.imports);
                    for import in &mut file.imports[first..] {
                        import.is_passed_on = ["pub", ")"].contains(&before);
                    }
                    continue;
                }
                "{" => depth += 1,
                "}" => depth -= 1,
                "struct" | "enum" | "union" | "trait" | "type" | "fn" | "const" | "static" if depth == 0 => {
                    file.items.insert(here[1].text.clone());
                }
                _ => {}
            }
            file.tokens.push(here[0].clone());
            at += 1;
        }
        file
    }

    /// The paths that its code names, without those of its imports.
    fn paths(&self) -> BTreeSet<Vec<String>> {
        let mut found = BTreeSet::new();
        let is_word = |token: &Token| token.text.starts_with(|c: char| c.is_alphabetic() || c == '_');
        for at in 0..self.tokens.len() {
            if !is_word(&self.tokens[at]) || at > 0 && self.tokens[at - 1].text == "::" {
                continue;
            }
            let mut path = vec![self.tokens[at].text.clone()];
            let rest = self.tokens[at + 1..].as_chunks::<2>().0.iter();
            path.extend(
                rest.take_while(|pair| pair[0].text == "::" && is_word(&pair[1]))
                    .map(|pair| pair[1].text.clone()),
            );
            found.insert(path);
        }
        found
    }

    /// The number of fields of a struct. `None` if it is not defined here.
    fn fields(&self, name: &str) -> Option<usize> {
        let at = (0..self.tokens.len()).find(|at| starts_with(&self.tokens[*at..], &["struct", name]))?;
        let item = &self.tokens[at..at + item_len(&self.tokens[at..])];
        let (mut depth, mut fields) = (0, 0);
        for token in item {
            match token.text.as_str() {
                "(" | "[" | "{" => depth += 1,
                ")" | "]" | "}" => depth -= 1,
                ":" if depth == 1 => fields += 1,
                _ => {}
            }
        }
        Some(fields)
    }

    /// Whether this file defines methods of a struct.
    fn has_methods_of(&self, name: &str) -> bool {
        let begins = |at: &usize| {
            let before = at.checked_sub(1).map_or("}", |before| &self.tokens[before].text);
            self.tokens[*at].text == "impl" && ["}", ";", "]"].contains(&before)
        };
        (0..self.tokens.len()).filter(begins).any(|at| {
            let mut head = self.tokens[at..].iter().map(|token| token.text.as_str());
            let head: Vec<&str> = head.by_ref().take_while(|word| *word != "{").collect();
            head.contains(&name) && !head.contains(&"for")
        })
    }

    /// The length and the name of the longest function.
    fn longest(&self) -> (usize, &str) {
        let functions = (0..self.tokens.len()).filter(|at| self.tokens[*at].text == "fn");
        let measured = functions.map(|at| {
            let item = &self.tokens[at..at + item_len(&self.tokens[at..])];
            (
                item[item.len() - 1].line - item[0].line + 1,
                item[1].text.as_str(),
            )
        });
        measured.max().unwrap_or_default()
    }
}

/// The sources of a crate, in the order of their modules.
struct Sources(Vec<File>);

impl Sources {
    fn read(root: &Path) -> Self {
        let mut files = Vec::new();
        let mut open = vec![root.to_owned()];
        while let Some(path) = open.pop() {
            if path.is_dir() {
                open.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            } else if path.extension().is_some_and(|ending| ending == "rs") {
                let name = path.strip_prefix(root).unwrap().to_str().unwrap();
                files.push(File::read(name, &fs::read_to_string(&path).unwrap()));
            }
        }
        Self::new(files)
    }

    fn new(mut files: Vec<File>) -> Self {
        files.sort_by(|a, b| a.module.cmp(&b.module));
        let tests: Vec<Vec<String>> = files
            .iter()
            .flat_map(|file| {
                file.test_modules
                    .iter()
                    .map(|name| [&file.module[..], std::slice::from_ref(name)].concat())
            })
            .collect();
        files.retain(|file| !tests.iter().any(|test| file.module.starts_with(test)));
        Self(files)
    }

    fn file(&self, module: &[String]) -> Option<&File> {
        let found = self.0.binary_search_by(|file| file.module[..].cmp(module));
        found.ok().map(|at| &self.0[at])
    }

    /// The file that defines what a path in a module leads to, and its name there. `None` if the path leads to another
    /// crate, or to a whole module. A name that no item has is taken for one that a macro defines, unless the path was
    /// only `guessed`.
    fn definer(&self, from: &[String], path: &[String], guessed: bool) -> Option<(&File, String)> {
        let (first, rest) = path.split_first()?;
        match first.as_str() {
            "crate" => return self.definer(&[], rest, guessed),
            "self" => return self.definer(from, rest, guessed),
            "super" => return self.definer(&from[..from.len().checked_sub(1)?], rest, guessed),
            _ => {}
        }
        let child = [from, std::slice::from_ref(first)].concat();
        if let Some(file) = self.file(&child) {
            let made_there = || Some((file, rest.first().filter(|_| !guessed)?.clone()));
            return self.definer(&child, rest, guessed).or_else(made_there);
        }
        let file = self.file(from)?;
        if file.items.contains(first) {
            return Some((file, first.clone()));
        }
        let mut imports = file
            .imports
            .iter()
            .filter(|import| import.path.first() != Some(first));
        if let Some(import) = imports.clone().find(|import| import.name == *first) {
            return self.definer(from, &[&import.path[..], rest].concat(), guessed);
        }
        imports.find_map(|import| {
            let is_elsewhere = import.name == "*" && import.path != ["super"];
            is_elsewhere.then(|| self.definer(from, &[&import.path[..], path].concat(), true))?
        })
    }

    /// The files that a file imports, each with one name that it takes from there.
    fn imports(&self, file: &File) -> BTreeMap<&str, String> {
        let words: BTreeSet<&str> = file.tokens.iter().map(|token| token.text.as_str()).collect();
        let mut paths = file.paths();
        for import in &file.imports {
            if import.name == "*" {
                let named = words
                    .iter()
                    .map(|word| [&import.path[..], &[(*word).to_owned()]].concat());
                paths.extend(named.filter(|path| self.definer(&file.module, path, true).is_some()));
            } else if !import.is_passed_on || words.contains(import.name.as_str()) {
                paths.insert(import.path.clone());
            }
        }
        let mut found = BTreeMap::new();
        for path in paths.iter().filter(|path| path.len() > 1) {
            if let Some((other, name)) = self.definer(&file.module, path, false) {
                found.entry(other.name.as_str()).or_insert(name);
            }
        }
        found.remove(file.name.as_str());
        found
    }

    /// The imports that go from one of these modules to a later one.
    fn upward_imports(&self, layers: &str) -> Vec<String> {
        let layer = |file: &str| {
            let module = file.split(['/', '.']).next().unwrap();
            let mut layers = layers.split_whitespace().chain(["lib"]);
            layers
                .position(|layer| layer == module)
                .unwrap_or_else(|| panic!("{module} has no place among the layers"))
        };
        let mut found = Vec::new();
        for file in &self.0 {
            let own = layer(&file.name);
            let upward = self
                .imports(file)
                .into_iter()
                .filter(|(other, _)| layer(other) > own);
            found.extend(upward.map(|(other, name)| format!("{} imports {name} of {other}", file.name)));
        }
        found
    }

    /// The files that are in circles, and a description of the shortest circle.
    fn circles(&self) -> Option<(Vec<&str>, String)> {
        let imports: BTreeMap<&str, BTreeMap<&str, String>> = self
            .0
            .iter()
            .map(|file| (file.name.as_str(), self.imports(file)))
            .collect();
        let circles = imports.keys().filter_map(|file| circle(&imports, file));
        let circles: Vec<Vec<&str>> = circles.collect();
        let shortest = circles.iter().min_by_key(|circle| circle.len())?;
        let steps = shortest.iter().zip(shortest.iter().cycle().skip(1));
        let steps = steps.map(|(file, next)| format!("\n  {file} imports {} of {next}", imports[file][next]));
        Some((circles.iter().map(|circle| circle[0]).collect(), steps.collect()))
    }
}

/// The shortest way along imports from a file back to itself.
fn circle<'a>(imports: &BTreeMap<&'a str, BTreeMap<&'a str, String>>, file: &'a str) -> Option<Vec<&'a str>> {
    let mut ways = VecDeque::from([vec![file]]);
    let mut seen = BTreeSet::new();
    while let Some(way) = ways.pop_front() {
        for next in imports[way[way.len() - 1]].keys() {
            if *next == file {
                return Some(way);
            }
            if seen.insert(*next) {
                ways.push_back([&way[..], &[*next]].concat());
            }
        }
    }
    None
}

/// The directory of all crates.
fn crates() -> PathBuf {
    let here = std::env::current_dir().unwrap();
    let mut above = here.ancestors().map(|directory| directory.join("crates"));
    above.find(|crates| crates.is_dir()).unwrap()
}

/// The directories of all packages, whether directly in `crates/` or in the folder of a layer.
fn packages() -> Vec<PathBuf> {
    let children = |folder: &Path| fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut packages = Vec::new();
    for folder in children(&crates()).filter(|path| path.is_dir()) {
        if folder.join("Cargo.toml").exists() {
            packages.push(folder);
        } else {
            packages.extend(children(&folder).filter(|path| path.is_dir()));
        }
    }
    packages.sort();
    packages
}

/// The layers in `crates/`. A crate depends only on crates of its own layer and of earlier ones.
const LAYERS: &str = "base raft replication models cluster frontends client node server archive migrate backup testing quorate";

#[test]
fn no_crate_depends_on_a_later_layer() {
    let layer = |package: &Path| {
        let folder = package.strip_prefix(crates()).unwrap().iter().next().unwrap();
        let layer = LAYERS.split(' ').position(|layer| folder == layer);
        layer.unwrap_or_else(|| panic!("{} is in no layer", package.display()))
    };
    let manifest = |package: &Path| fs::read_to_string(package.join("Cargo.toml")).unwrap();
    let packages = packages();
    for package in &packages {
        let text = manifest(package);
        let needed = text.split("\n[").find(|table| table.starts_with("dependencies]"));
        for later in packages.iter().filter(|other| layer(other) > layer(package)) {
            let text = manifest(later);
            let name = text.split('"').nth(1).unwrap();
            let is_needed = |line: &str| line.split(['.', ' ']).next() == Some(name);
            assert!(
                !needed.unwrap_or_default().lines().any(is_needed),
                "{} depends on {name}",
                package.display()
            );
        }
    }
}

#[test]
fn no_circle_among_the_files_of_a_crate() {
    for name in CHECKED {
        if let Some((files, shortest)) = Sources::read(&crates().join(name).join("src")).circles() {
            panic!(
                "{} files of crates/{name}/src are in circles: {files:?}{shortest}",
                files.len()
            );
        }
    }
}

#[test]
fn the_folders_of_the_store_import_one_way() {
    let upward = Sources::read(&crates().join("cluster/store/src")).upward_imports(STORE_LAYERS);
    assert!(upward.is_empty(), "{upward:#?}");
}

#[test]
fn the_folders_of_the_redis_model_import_one_way() {
    let upward = Sources::read(&crates().join("models/redis/src")).upward_imports(REDIS_LAYERS);
    assert!(upward.is_empty(), "{upward:#?}");
}

/// Its code may still carry the requests of a model, which `quorate-proto` describes.
#[test]
fn the_store_knows_no_data_model() {
    let manifest = fs::read_to_string(crates().join("cluster/store/Cargo.toml")).unwrap();
    let is_model = |line: &&str| line.starts_with("quorate-model") || line.contains("-shard.workspace");
    assert_eq!(
        Vec::from_iter(manifest.lines().filter(is_model)),
        ["quorate-model-common.workspace = true"]
    );
}

/// What only Redis's model needs of the store is a cost to every reader of it. Lower these figures when they fall.
#[test]
fn the_hooks_for_redis_do_not_grow() {
    let source = |file| tokens(&fs::read_to_string(crates().join("cluster/store/src").join(file)).unwrap());
    let count = |tokens: &[Token], wanted: &dyn Fn(&str) -> bool| {
        tokens.iter().filter(|token| wanted(&token.text)).count()
    };
    let traits = [
        "model/key_space_model.rs",
        "model/redis.rs",
        "model/shard_model.rs",
        "model/io.rs",
        "store/worker_model.rs",
    ];
    let functions = count(&traits.map(source).concat(), &|word| word == "fn");
    assert!(functions <= 114, "the hooks have {functions} functions");
    let names = count(&source("redis_hooks.rs"), &|word| {
        word.starts_with(char::is_uppercase)
    });
    assert!(names <= 86, "the hooks export {names} names");
}

/// Cargo does not look for tests where they are one program, so a file that nobody names would never run.
#[test]
fn every_file_of_tests_is_part_of_a_program() {
    for package in packages() {
        let Ok(main) = fs::read_to_string(package.join("tests/main.rs")) else {
            continue;
        };
        let manifest = fs::read_to_string(package.join("Cargo.toml")).unwrap();
        for entry in fs::read_dir(package.join("tests")).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_stem().unwrap().to_str().unwrap();
            let is_code = [
                path.with_extension("rs"),
                path.join("mod.rs"),
                path.join("main.rs"),
            ]
            .iter()
            .any(|file| file.exists());
            let is_named = name == "main"
                || main.contains(&format!("mod {name};"))
                || manifest.contains(&format!("name = \"{name}\"\n\n"))
                || manifest.contains(&format!("path = \"tests/{name}/mod.rs\""));
            assert!(!is_code || is_named, "tests/main.rs lacks {}", path.display());
        }
    }
}

#[test]
#[ignore = "prints figures and finds no fault"]
fn figures() {
    for path in packages() {
        let (sources, name) = (
            Sources::read(&path.join("src")),
            path.strip_prefix(crates()).unwrap(),
        );
        let largest = sources
            .0
            .iter()
            .map(|file| (file.lines, &file.name))
            .max()
            .unwrap();
        let (longest, file) = sources
            .0
            .iter()
            .map(|file| (file.longest(), &file.name))
            .max()
            .unwrap();
        println!("{}: {} files", name.display(), sources.0.len());
        println!("  largest file      {} lines  {}", largest.0, largest.1);
        println!("  longest function  {} lines  {} in {file}", longest.0, longest.1);
        for (_, counted) in STRUCTS.iter().filter(|(of, _)| name == Path::new(of)) {
            let fields = sources.0.iter().find_map(|file| file.fields(counted));
            let files = sources.0.iter().filter(|file| file.has_methods_of(counted));
            println!(
                "  {counted:<16}  {} fields, methods in {} files",
                fields.unwrap_or_default(),
                files.count()
            );
        }
        if let Some((files, shortest)) = sources.circles() {
            println!(
                "  files in circles  {}  {}{shortest}",
                files.len(),
                files.join(" ")
            );
        }
    }
}

fn sources(files: &[(&str, &str)]) -> Sources {
    Sources::new(
        files
            .iter()
            .map(|(name, source)| File::read(name, source))
            .collect(),
    )
}

#[test]
fn circles_are_found_through_names_that_are_passed_on() {
    let found = sources(&[
        ("lib.rs", "mod a; mod b; pub use a::A; pub use b::deep::B;"),
        ("a.rs", "use crate::B; pub struct A(B);"),
        (
            "b/mod.rs",
            "pub(crate) mod deep; pub(crate) use super::a::A as Other;",
        ),
        (
            "b/deep.rs",
            "pub struct B; impl B { fn a(&self) -> super::Other { loop {} } }",
        ),
    ]);
    let (files, shortest) = found.circles().unwrap();
    assert_eq!(files, ["a.rs", "b/deep.rs"]);
    assert_eq!(
        shortest,
        "\n  a.rs imports B of b/deep.rs\n  b/deep.rs imports A of a.rs"
    );
}

#[test]
fn only_imports_make_circles() {
    let found = sources(&[
        (
            "lib.rs",
            "mod a; mod b; #[cfg(test)] mod tests; pub use b::B; pub const SIZE: usize = 1;",
        ),
        (
            "a.rs",
            "use crate::SIZE; // use crate::b::B;\n const B: &str = \"crate::b::B\"; macro! { pub enum Kind { A } }",
        ),
        (
            "b.rs",
            "use crate::a::{self, Kind}; pub struct B(a::Kind); #[cfg(test)] mod tests { use crate::tests::T; }",
        ),
        ("tests.rs", "use crate::b::B; pub struct T;"),
    ]);
    assert!(found.circles().is_none(), "{:?}", found.circles());
    assert_eq!(
        found.imports(&found.0[2]).into_keys().collect::<Vec<_>>(),
        ["a.rs"]
    );
}

#[test]
fn folders_can_import_each_other_without_a_circle_of_files() {
    let found = sources(&[
        ("lib.rs", "mod a; mod b;"),
        ("a/mod.rs", "mod top; pub struct A;"),
        ("a/top.rs", "use crate::b::B;"),
        ("b.rs", "pub struct B(crate::a::A);"),
    ]);
    assert!(found.circles().is_none());
    assert_eq!(found.upward_imports("a b"), ["a/top.rs imports B of b.rs"]);
    assert_eq!(found.upward_imports("b a"), ["b.rs imports A of a/mod.rs"]);
}

#[test]
fn figures_are_right() {
    let source = "struct S<'a> {\n a: Vec<(u8, &'a str)>,\n b: [u8; 2], c: Box<dyn Fn(x: u8)> }\n impl<'a> S<'a> {}\n impl A for T {}\n\
                  fn two() {\n let c = '{'; \n}\n #[cfg(test)]\n mod tests {\n}";
    let file = File::read("a.rs", source);
    assert_eq!(file.fields("S"), Some(3));
    assert!(file.has_methods_of("S") && !file.has_methods_of("T"));
    assert_eq!((file.longest(), file.lines), ((3, "two"), 8));
}
