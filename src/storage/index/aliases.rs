//! Short aliases for authors, that is (actor, generation) pairs, so that a trie slot can hold a dot in six bytes.

use crate::vclock::{Actor, Dot, Generation};
use std::collections::BTreeMap;

/// Interns authors as 16-bit aliases, assigned sequentially and never reclaimed while the process runs.
#[derive(Debug, Default)]
pub(super) struct AuthorAliases {
    aliases: BTreeMap<(Actor, Generation), u16>,
    authors: Vec<(Actor, Generation)>,
    /// Caches the last lookup, because writes come in runs from one author.
    last: Option<((Actor, Generation), u16)>,
}

impl AuthorAliases {
    /// The alias of a dot's author, assigned on first use. `None` if aliases are exhausted; the dot must then be read from its
    /// record.
    pub fn alias(&mut self, dot: Dot) -> Option<u16> {
        self.alias_of((dot.actor, dot.generation()))
    }

    /// Like `alias`, given the author directly.
    pub fn alias_of(&mut self, author: (Actor, Generation)) -> Option<u16> {
        if let Some((last, alias)) = self.last
            && last == author
        {
            return Some(alias);
        }

        let alias = match self.aliases.get(&author) {
            Some(alias) => *alias,
            None => {
                let alias = u16::try_from(self.authors.len()).ok()?;
                self.aliases.insert(author, alias);
                self.authors.push(author);
                alias
            }
        };
        self.last = Some((author, alias));
        Some(alias)
    }

    /// All authors, indexed by alias.
    pub fn all(&self) -> &[(Actor, Generation)] {
        &self.authors
    }

    /// Rebuilds a dot from an assigned alias and the count within its generation.
    pub fn dot(&self, alias: u16, count: u32) -> Dot {
        let (actor, generation) = self.authors[usize::from(alias)];
        Dot { actor, counter: generation.base() | u64::from(count) }
    }
}
