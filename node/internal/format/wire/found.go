package wire

import (
	"fmt"

	"tidal/node/api"
)

// Founding asks a member to propose a cluster without some of the listed members.
type Founding struct {
	List    string   // the configured member list, which must be equal on all founders
	Members []string // the available members
}

// AppendFounding appends f.
func AppendFounding(dst []byte, f *Founding) []byte {
	dst = AppendString(append(dst, recordVersion), f.List)
	dst = appendTexts(dst, f.Members)
	return dst
}

// DecodeFounding is the inverse of AppendFounding.
func DecodeFounding(b []byte) (Founding, error) {
	r := NewReader(b)
	if err := checkVersion(r); err != nil {
		return Founding{}, fmt.Errorf("founding: %w", err)
	}
	f := Founding{List: r.String("member list", 1<<16)}
	f.Members = make([]string, r.Count("members", 1))
	for i := range f.Members {
		f.Members[i] = r.String("member", api.MaxNode)
	}
	if err := r.Done(); err != nil {
		return Founding{}, fmt.Errorf("founding: %w", err)
	}
	return f, nil
}
