package api

import (
	"fmt"
	"time"
	"unicode/utf8"

	"tidal/node/kit/clip"
)

// Limits of API version 1. A request that exceeds one gets an error that names the limit.
const (
	MaxKey   = 1024    // bytes of a row's key
	MaxValue = 1 << 20 // bytes of a row's value
	MaxTable = 64      // bytes of a table's name
	MaxNode  = 63      // bytes of a node's id; 32 at feature level 1
	MaxIdem  = 256     // bytes of an Idempotency-Key
	MaxBatch = 8 << 20 // bytes of a batch, as it is sent

	MaxChanges = 10_000 // in a batch

	MaxRows     = 10_000  // rows in a page of a scan
	DefaultRows = 1000    // rows in a page if the client sets no limit
	PageBytes   = 1 << 20 // bytes of keys and values after which a page ends

	DefaultReplicas = 3
	MaxReplicas     = 7
)

// Patience is the total time that a request may wait for its table's owner, unless the client's
// deadline is earlier.
const Patience = 8 * time.Second

// CheckTable returns a bad-request error unless name is a table name:
// [a-z0-9][a-z0-9_-]{0,63}.
func CheckTable(name string) error {
	if validName(name, MaxTable, true) {
		return nil
	}
	return &Error{
		Code:    CodeBadRequest,
		Message: fmt.Sprintf("table name %q is not of the form [a-z0-9][a-z0-9_-]{0,%d}", clip.Input(name), MaxTable-1),
	}
}

// CheckNode returns a bad-request error unless id is a node id:
// [a-z0-9][a-z0-9-]{0,62}.
func CheckNode(id string) error {
	if validName(id, MaxNode, false) {
		return nil
	}
	return &Error{
		Code:    CodeBadRequest,
		Message: fmt.Sprintf("node id %q is not of the form [a-z0-9][a-z0-9-]{0,%d}", clip.Input(id), MaxNode-1),
	}
}

// CheckKey returns a bad-request error unless key is a row's key: 1 to MaxKey
// bytes of UTF-8.
func CheckKey(key string) error {
	if len(key) > MaxKey {
		return &Error{
			Code: CodeBadRequest, Message: fmt.Sprintf("the row's key has %d bytes: the limit is %d", len(key), MaxKey),
			Hint: fmt.Sprintf("only a history table takes keys of up to %d bytes", MaxHistoryKey),
		}
	}
	if err := CheckKeyBytes(key); err != nil {
		return err
	}
	if !utf8.ValidString(key) {
		return &Error{Code: CodeBadRequest, Message: "the row's key is not UTF-8", Hint: "only a history table takes keys of any bytes"}
	}
	return nil
}

// CheckKeyBytes is CheckKey for a history table, whose keys are up to MaxHistoryKey bytes of any value.
func CheckKeyBytes(key string) error {
	switch {
	case key == "":
		return &Error{Code: CodeBadRequest, Message: "the row's key is empty: want 1 to 1024 bytes of UTF-8"}
	case len(key) > MaxHistoryKey:
		return &Error{Code: CodeBadRequest, Message: fmt.Sprintf("the row's key has %d bytes: the limit is %d, and %d in a history table", len(key), MaxKey, MaxHistoryKey)}
	}
	return nil
}

func validName(s string, limit int, underscore bool) bool {
	if s == "" || len(s) > limit {
		return false
	}
	for i := range len(s) {
		c := s[i]
		switch {
		case c >= 'a' && c <= 'z', c >= '0' && c <= '9':
		case i > 0 && (c == '-' || (c == '_' && underscore)):
		default:
			return false
		}
	}
	return true
}

// StopMost is the maximum duration of a stop by SIGTERM. Killing the node earlier aborts requests.
const StopMost = 22 * time.Second
