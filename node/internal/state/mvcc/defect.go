package mvcc

// Defect is an injected bug that a test must detect. The zero value injects none.
type Defect uint8

// The defects.
const (
	NoDefect             Defect = iota
	EmptyTakesRevision          // a transaction that changes nothing takes a revision
	DeleteMissesBatch           // a range delete misses the rows that its batch of entries has put
	ReplayReadsCurrent          // the response to a transaction is read from the current state
	TrimAtOnce                  // trimming does not wait for repeated transactions
	TrimFreesKeptValue          // trimming deletes a value that the next head still uses
	TrimTakesFloor              // trimming deletes the events of the floor
	PastNotEscaped              // the keys of past heads are not escaped
	PollSkipsEvent              // a poll that ends early moves the cursor past one more event
	PollOvertakes               // a poll that ends within a revision reports that revision as complete
	ExpiryIgnoresRenewal        // an expiry ends a lease that was renewed after it was proposed
	NoPause                     // an owner expires leases at once after a takeover or a stall
	NoClockEntries              // no entry advances the clock at a change of owner
	OpenKeepsRevision           // the end of a load does not raise the revision
	KeepsFirstDeadline          // an owner that knows the first deadline misses an earlier one of a later entry
	CacheMissesDelete           // a deleted row or lease stays in the cache
	FilterMissesPut             // the filter lacks a new row
)
