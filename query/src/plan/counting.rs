//! Decides which nodes count the samples that they use, for query statistics.

use super::Plan;
use super::node::Op;
use crate::fragment::Counting;

impl Plan {
    /// Enables counting the samples of each step, which has a small cost.
    pub fn count_samples(&mut self) {
        let Some(root) = self.nodes.len().checked_sub(1) else { return };
        self.nodes[root].counting = Counting::BySteps;

        // Inputs come before the node that uses them, and have no other.
        for at in (0..=root).rev() {
            let counting = self.nodes[at].counting;
            let args = self.nodes[at].args.clone();
            for arg in &args {
                self.nodes[*arg].counting = counting;
            }

            match &self.nodes[at].op {
                Op::Leaf { fragment, .. } | Op::RawLeaf { fragment } => {
                    self.fragments[*fragment].options.counting = counting;
                }
                Op::Points if counting == Counting::BySteps => {
                    self.nodes[args[0]].counting = Counting::AtOnce;
                }
                // Windows count the samples they hold, except inside a subquery, whose own windows
                // do that.
                Op::Window(_) => {
                    let source = &mut self.nodes[args[0]];
                    let is_raw = matches!(source.op, Op::RawLeaf { .. });
                    source.counting = match counting {
                        Counting::BySteps | Counting::AtOnce if is_raw => Counting::No,
                        Counting::No => Counting::No,
                        _ => Counting::OnlyRead,
                    };
                }
                _ => {}
            }
        }
    }
}
