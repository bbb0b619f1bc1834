//! Tests of membership and liveness.

mod gossip;

use crate::peer::testing::*;
