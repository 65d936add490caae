package api

import "fmt"

// The limits of a transaction, unless its table has higher ones, and the highest that a table can have.
const (
	DefaultTxnOps       = 128
	MaxTxnOps           = 16384
	DefaultRequestBytes = MaxHistoryValue
	MaxRequestBytes     = 16 << 20
)

// TableLimits are the limits that an operator has set for a table. 0 stands for the default.
type TableLimits struct {
	TxnOps       int `json:"txn_ops,omitempty"`       // compares of a transaction, or operations of one branch
	RequestBytes int `json:"request_bytes,omitempty"` // keys and values of a transaction
}

// LimitsChange is the body of PUT /v1/tables/{table}/limits. An absent limit stays, and 0 restores the default.
type LimitsChange struct {
	TxnOps       *int `json:"txn_ops,omitempty"`
	RequestBytes *int `json:"request_bytes,omitempty"`
}

// Check returns a bad-request error unless each limit is 0, or between its default and its maximum.
func (c LimitsChange) Check() error {
	switch {
	case c.TxnOps != nil && *c.TxnOps != 0 && (*c.TxnOps < DefaultTxnOps || *c.TxnOps > MaxTxnOps):
		return &Error{Code: CodeBadRequest, Message: fmt.Sprintf("the limit of operations is %d: want %d to %d", *c.TxnOps, DefaultTxnOps, MaxTxnOps)}
	case c.RequestBytes != nil && *c.RequestBytes != 0 && (*c.RequestBytes < DefaultRequestBytes || *c.RequestBytes > MaxRequestBytes):
		return &Error{Code: CodeBadRequest, Message: fmt.Sprintf("the limit of a request's size is %d bytes: want 1.5 to 16 MiB", *c.RequestBytes)}
	}
	return nil
}
