package meta

// MemberState is what one node observes of a member. Unlike a View, it is not replicated.
type MemberState struct {
	Leads     bool // it leads the metadata
	InContact bool // its heartbeats arrive
	DiskFull  bool
}
