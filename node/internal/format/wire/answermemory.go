package wire

import "context"

// HeaderAnswerMemory tells a proxy the bytes that the node has reserved for an answer. Tiny rows take far more than their
// encoding.
const HeaderAnswerMemory = "Tidal-Answer-Memory"

// Reserver waits until a proxy has the memory for an answer. After an error the answer is dropped unread.
type Reserver func(ctx context.Context, bytes int) error

// ReserverKey is the context key under which a proxy passes a Reserver to the Go client.
type ReserverKey struct{}
