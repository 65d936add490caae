package api

// Space is the capacity and free space of a file system, in bytes.
type Space struct {
	Available uint64 `json:"available"`
	Total     uint64 `json:"total"`
	Reserve   uint64 `json:"reserve"`        // with less space available, the node refuses row writes
	Ballast   uint64 `json:"ballast"`        // size of the ballast file; 0 after it was deleted
	Full      bool   `json:"full,omitempty"` // the node refuses row writes
}

// WaitingSnapshot is a snapshot for which its receiver's disk has no room.
type WaitingSnapshot struct {
	Table string `json:"table"`
	Bytes uint64 `json:"bytes"` // estimated size on disk
}
