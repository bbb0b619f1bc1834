//! Tests of documents, mostly against the tree model.

mod arrays;
mod parsing;
mod patches;
mod rendering;
mod wholes;

use super::testing::Doc::{Array, Object, Scalar};
use super::testing::*;
use super::*;
use crate::vclock::testing::{check, name, path};
use crate::vclock::{Actor, DotSet, Entry};
use proptest::prelude::*;
use std::cell::Cell;
use std::collections::BTreeMap;
