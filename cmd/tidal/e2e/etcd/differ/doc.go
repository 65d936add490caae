// Package differ sends the same seeded random requests to etcd and to tidal, and compares the responses, the error
// texts and the events of watches. It is sequential, and tests neither expiry nor fragments.
//
// The tier sets the number of seeds, and TIDAL_FIRST_SEED the first. Revisions are compared relative to the start of a seed.
package differ
