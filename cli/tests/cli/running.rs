//! Tests of `scrub status` and `vlog gc run SEGMENT` with the fake node.

use kv_api::Limits;

use crate::node::Node;
use crate::run::kvadmin;

/// Catches: success for a segment that stays; the number of a file that is taken for that of a segment.
#[test]
fn one_segment_is_collected_or_the_command_fails() {
    let node = Node::start(Limits::default());
    let run = |words: &str| kvadmin(&node, "vlog gc run".split(' ').chain(words.split(' ')));
    for named in ["17", "00000093.seg"] {
        assert_eq!(
            run(named).stdout(0),
            "node 1: collected 1 file: copied 0 values (900 B), and freed 100 B\n"
        );
    }
    assert!(run("18").failure(1).contains("why not"));
    assert!(run("93").failure(4).contains("there is no segment 93"));
    run("17 --all-nodes").failure(2);
}
