package identity

import (
	"fmt"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
)

// fenceVersion is the first byte of the stored fence.
const fenceVersion = 1

// maxFence limits the bytes of a fence's message and of its hint.
const maxFence = 4 << 10

// WriteFence permanently marks a disk as excluded from its cluster. Without the mark, its counters
// would grow with each start until peers could not detect that it is outdated.
func WriteFence(db *store.DB, why *api.Error) error {
	b := db.NewBatch()
	v := wire.AppendString([]byte{fenceVersion}, truncate(why.Message))
	b.Set(store.NodeKey(store.NodeFence), wire.AppendString(v, truncate(why.Hint)))
	return b.Commit(true)
}

func truncate(s string) string { return s[:min(len(s), maxFence)] }

// readFence returns the stored fence as an *api.Error, or nil if the disk is not fenced.
func readFence(db *store.DB) error {
	v, found, err := db.Get(store.NodeKey(store.NodeFence))
	if err != nil || !found {
		return err
	}
	r := wire.NewReader(v)
	if f := r.Byte("version of the fence"); r.Err() == nil && f != fenceVersion {
		return fmt.Errorf("the fence on disk is of version %d, this binary reads version %d", f, fenceVersion)
	}
	why := &api.Error{Code: api.CodeWrongDisk, Message: r.String("reason", maxFence), Hint: r.String("hint", maxFence)}
	if err := r.Done(); err != nil {
		return fmt.Errorf("the fence on disk: %w", err)
	}
	return why
}
