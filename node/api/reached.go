package api

import "fmt"

// MaxReached is the number of dropped tables whose revisions a cluster remembers by name. It keeps one for all others.
const MaxReached = 1000

// maxReachedRevision leaves room for any number of later tables.
const maxReachedRevision = 1 << 62

// Reached is a revision that no earlier table of a name has passed. A table of that name begins its history there.
type Reached struct {
	Table    string `json:"table"` // "": every name
	Revision int64  `json:"revision"`
}

// ReachedList is the body of GET and POST /v1/cluster/revisions.
type ReachedList struct {
	Reached []Reached `json:"reached"`
}

// Check returns a bad-request error for an invalid list.
func (l ReachedList) Check() error {
	for _, r := range l.Reached {
		if err := CheckTable(r.Table); err != nil && r.Table != "" {
			return err
		}
		if r.Revision < 1 || r.Revision > maxReachedRevision {
			return &Error{Code: CodeBadRequest, Message: fmt.Sprintf("revision %d is not between 1 and %d", r.Revision, int64(maxReachedRevision))}
		}
	}
	return nil
}
