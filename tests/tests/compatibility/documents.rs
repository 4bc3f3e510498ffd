//! Tests the links and source paths in the documents, and the code in `docs/dev/tour.md`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use kv_tests::files;

/// The documents outside of `docs/`.
const OTHER_DOCUMENTS: [&str; 7] = [
    "README.md",
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "lsm/README.md",
    "deploy/terraform/README.md",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize().unwrap()
}

/// Returns the documents without their code blocks, by path.
fn documents() -> BTreeMap<PathBuf, String> {
    let root = root();
    let pages = files::tree(&root.join("docs")).into_keys().map(|name| root.join("docs").join(name));
    let pages = pages.filter(|path| path.extension().is_some_and(|extension| extension == "md"));
    let others = OTHER_DOCUMENTS.map(|name| root.join(name));
    let prose = |path: PathBuf| {
        let text = String::from_utf8(files::read(&path)).unwrap();
        (path, text.split("```").step_by(2).collect())
    };
    pages.chain(others).map(prose).collect()
}

/// Returns the name by which links lead to a heading.
fn anchor(heading: &str) -> String {
    let heading = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    heading.chars().filter(|letter| letter.is_alphanumeric() || "-_".contains(*letter)).collect()
}

/// Catches: a link to a page or heading that was renamed or moved.
#[test]
fn links_lead_to_pages_and_headings_that_exist() {
    let documents = documents();
    let mut links = 0;
    for (path, text) in &documents {
        let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for target in targets.filter(|target| !target.contains("://")) {
            let (page, heading) = target.split_once('#').unwrap_or((target, ""));
            let page = if page.is_empty() { path.clone() } else { path.parent().unwrap().join(page) };
            let page = page.canonicalize();
            assert!(page.is_ok(), "{}: there is no page {target}", path.display());
            if !heading.is_empty() {
                let mut headings = documents[&page.unwrap()].lines().filter(|line| line.starts_with('#'));
                assert!(
                    headings.any(|line| anchor(line) == heading),
                    "{}: there is no heading {target}",
                    path.display()
                );
            }
            links += 1;
        }
    }
    assert!(links > 100, "only {links} links found");
}

/// Catches: a source file that has moved, while the code map or a table for developers still names its old path.
#[test]
fn source_paths_in_the_documents_exist() {
    let root = root();
    let source_folders = ["cli/", "lsm/", "manifest/", "node/", "vlog/"];
    let mut paths = 0;
    for (page, text) in documents() {
        for quoted in text.split('`').skip(1).step_by(2) {
            if source_folders.into_iter().any(|folder| quoted.starts_with(folder)) {
                assert!(root.join(quoted).canonicalize().is_ok(), "{}: there is no {quoted}", page.display());
                paths += 1;
            }
        }
    }
    assert!(paths > 100, "only {paths} paths found");
}

/// Catches: a message, a help text or a shipped file that sends users to a page that was renamed or removed.
#[test]
fn pages_that_the_sources_name_exist() {
    let root = root();
    let mut pages = 0;
    for folder in ["cli", "deploy", "lsm", "node", "vlog"] {
        for (file, content) in files::tree(&root.join(folder)) {
            let text = String::from_utf8_lossy(content.as_deref().unwrap_or_default());
            let words = text.split(|letter: char| !letter.is_alphanumeric() && !"/.-".contains(letter));
            for page in words.map(|word| word.trim_end_matches('.')) {
                if page.starts_with("docs/") && page.ends_with(".md") {
                    assert!(
                        root.join(page).canonicalize().is_ok(),
                        "{folder}/{}: there is no {page}",
                        file.display()
                    );
                    pages += 1;
                }
            }
        }
    }
    assert!(pages > 100, "only {pages} pages found");
}

/// Catches: a new page that a reader cannot find.
#[test]
fn each_page_is_in_the_index_of_its_folder() {
    let documents = documents();
    for folder in ["docs", "docs/dev"] {
        let folder = root().join(folder);
        let index = &documents[&folder.join("README.md")];
        for name in files::names(&folder) {
            if name.ends_with(".md") && name != "README.md" {
                assert!(index.contains(&format!("]({name}")), "{}/README.md lacks {name}", folder.display());
            }
        }
    }
}

/// Catches: a change of code that `docs/dev/tour.md` shows.
#[test]
fn the_tour_shows_the_code_of_the_source_files() {
    let text = |name: &str| String::from_utf8(files::read(&root().join(name))).unwrap();
    // The tour indents the code less.
    let lines = |code: &str| code.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    let tour = text("docs/dev/tour.md");
    let parts: Vec<_> = tour.split("`:\n\n```rust\n").collect();
    assert_eq!(
        parts.len(),
        1 + tour.matches("```rust").count(),
        "the name of a file precedes each block of code"
    );
    for pair in parts.windows(2) {
        let file = pair[0].rsplit('`').next().unwrap();
        let code = pair[1].split("\n```").next().unwrap();
        assert!(
            lines(&text(file)).contains(&lines(code)),
            "this code in docs/dev/tour.md is not in {file}:\n{code}"
        );
    }
}
