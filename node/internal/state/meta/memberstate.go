package meta

// MemberState is one node's observation of a member. Unlike a View, it is not replicated.
type MemberState struct {
	Leads     bool // it leads the metadata
	InContact bool // its heartbeats arrive
	DiskFull  bool
}
