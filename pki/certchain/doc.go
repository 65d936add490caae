// Package certchain reads and completes the chains of any authority, as other systems have them.
//
// It accepts whatever OpenSSL does, and knows none of tidal's identities. Package pki is stricter, because a node must
// explain a damaged file instead of skipping a part of it.
package certchain
