//! Parses a Markdown page of the manual into the steps that its test runs. `mod.rs` describes the notation.

/// A command to run, or a file to write.
#[derive(Debug)]
pub(crate) struct Step {
    /// Where it begins in the page, from 1.
    pub(crate) line: usize,
    pub(crate) kind: Kind,
    /// The command, or the content of the file.
    pub(crate) text: String,
    /// The lines that the page shows below it.
    pub(crate) shown: String,
}

#[derive(Debug)]
pub(crate) enum Kind {
    /// A command whose output must match the first time.
    Once,
    /// A command that is repeated until its output matches.
    Repeated,
    /// A command that ends with `&`.
    Background,
    /// A command in an HTML comment, which readers do not see.
    Hidden,
    /// A file to write, with its name.
    File(String),
}

type Line<'a> = (usize, &'a str);

pub(crate) fn steps(page: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut lines = (1..).zip(page.lines());
    // What a comment has said of the next block.
    let mut mark = "";
    while let Some((number, line)) = lines.next() {
        if let Some(mut rest) = line.trim_start().strip_prefix("<!--") {
            let mut comment = Vec::new();
            while !rest.contains("-->") {
                comment.push(rest.trim());
                rest = lines.next().expect("the end of a comment").1;
            }
            comment.extend(rest.split("-->").next().map(str::trim));
            let hidden = commands(&(number..).zip(comment.clone()).collect::<Vec<_>>());
            if hidden.is_empty() {
                mark = comment[0];
            }
            steps.extend(hidden.into_iter().map(|step| Step {
                kind: Kind::Hidden,
                ..step
            }));
        } else if let Some(language) = line.trim_start().strip_prefix("```") {
            // A block in a list is indented.
            let indent = &line[..line.len() - line.trim_start().len()];
            let block = lines.by_ref().take_while(|(_, line)| line.trim() != "```");
            let block = block.map(|(number, line)| (number, line.strip_prefix(indent).unwrap_or(line)));
            let block: Vec<Line<'_>> = block.collect();
            let mark = std::mem::take(&mut mark);
            if let Some(name) = mark.strip_prefix("file: ") {
                steps.push(Step {
                    line: number,
                    kind: Kind::File(name.to_owned()),
                    text: block.iter().map(|(_, line)| format!("{line}\n")).collect(),
                    shown: String::new(),
                });
            } else if language == "console" && !mark.starts_with("not run: ") {
                assert!(!mark.starts_with("not run"), "line {number}: `not run: REASON`");
                let begins = block.first().is_some_and(|(_, line)| line.starts_with("$ "));
                assert!(begins, "line {number}: a console block begins with `$ `");
                steps.extend(marked(commands(&block), mark));
            }
        }
    }
    steps
}

fn marked(mut steps: Vec<Step>, mark: &str) -> Vec<Step> {
    if let Some(last) = steps.last_mut().filter(|_| mark == "stays") {
        last.text += " &";
    }
    for step in &mut steps {
        if step.text.ends_with('&') {
            step.kind = Kind::Background;
        } else if mark == "repeat" {
            step.kind = Kind::Repeated;
        }
    }
    steps
}

fn commands(block: &[Line<'_>]) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let mut lines = block.iter();
    while let Some((number, line)) = lines.next() {
        if let Some(command) = line.strip_prefix("$ ") {
            let mut text = command.to_owned();
            let end = end_of_here_document(command).map(|word| format!("\n{word}"));
            while text.ends_with('\\') || end.as_ref().is_some_and(|end| !text.ends_with(end)) {
                text += &format!("\n{}", lines.next().expect("the end of a command").1);
            }
            steps.push(Step {
                line: *number,
                kind: Kind::Once,
                text,
                shown: String::new(),
            });
        } else if let Some(step) = steps.last_mut() {
            step.shown += &format!("{line}\n");
        }
    }
    steps
}

fn end_of_here_document(command: &str) -> Option<&str> {
    let behind = command.split_once("<<")?.1.trim_start_matches([' ', '\'', '"']);
    let word = behind.split(|c: char| !c.is_alphanumeric() && c != '_').next();
    word.filter(|word| !word.is_empty())
}
