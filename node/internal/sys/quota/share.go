package quota

import "tidal/node/api"

const (
	// shareFactor is the multiple of a budget's free part that one holder may hold.
	shareFactor = 3
	// reserveDivisor gives the admins' reserve as a part of a budget.
	reserveDivisor = 8
)

// LargeWrite is the size from which a write counts against the router's and the owner's budgets of large writes.
const LargeWrite = 32 << 10

// Holder is one client at one table. Each holder has its own share of a budget.
type Holder struct {
	Client api.Principal
	Table  string
}

// Limit returns the size of a budget for a client. An admin may exceed the budget by an eighth, rounded up.
func Limit(budget int64, client api.Principal) int64 {
	if client.Role == api.RoleAdmin {
		return budget + (budget+reserveDivisor-1)/reserveDivisor
	}
	return budget
}

// Fits reports whether a request gets what it asks for. others is the amount that the holder's other requests hold, and
// free the amount that would be left of the budget afterwards.
//
// A holder may hold three times as much as remains free. Of 256 MiB, the first busy holder gets 192, the second 48, and
// the third 12. A holder's only request may take all that is free.
func Fits(others, free int64) bool {
	return free >= 0 && others <= shareFactor*free
}

// FitsClient is Fits for all tables of a client together. The client may hold 236 of 256 MiB, so a flood at one of its tables
// leaves room for its other tables.
func FitsClient(others, free int64) bool {
	return Fits(others/(shareFactor+1), free)
}
