//! The identity of nodes that run as processes. An operator starts them with wrong, partial and old arguments, and with
//! folders that were wiped, damaged or copied. No acknowledged write is ever reported missing, and a node that cannot
//! serve safely refuses to, and says why.
mod arguments;
mod bootstrap;
mod copies;
mod earlier;
mod lost;
mod moved;
mod other_clusters;
mod wiped;
