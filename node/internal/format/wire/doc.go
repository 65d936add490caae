// Package wire defines the binary formats of storage, peer messages and client streams. Each
// begins with a version or kind byte.
//
// Encoders append to a slice and cannot fail. Decoders are given bytes from a
// disk or a peer and trust none of them: they return an error that names the
// field and wraps ErrMalformed, never panic, and never allocate for a length
// that the input does not hold.
package wire
