package wire

import (
	"fmt"

	"tidal/node/api"
)

// Access is the stored access of a client.
type Access struct {
	api.Access

	Version api.RequestID // of the command that wrote it
}

// AccessChange replaces or deletes a client's access, if that still has the version on which the change was
// planned. So a delayed copy of a grant cannot undo a later revocation.
type AccessChange struct {
	api.Access // only Client if Delete is set

	Before api.RequestID // zero: the client has no access record
	Delete bool
}

// AppendAccess appends the stored form of a.
func AppendAccess(dst []byte, a *Access) []byte {
	return append(appendAccess(append(dst, recordVersion), &a.Access), a.Version[:]...)
}

// DecodeAccess is the inverse of AppendAccess.
func DecodeAccess(b []byte) (Access, error) {
	r := NewReader(b)
	if err := checkVersion(r); err != nil {
		return Access{}, fmt.Errorf("access: %w", err)
	}
	a := Access{Access: readAccess(r), Version: r.Array16("version")}
	if err := r.Done(); err != nil {
		return Access{}, fmt.Errorf("access: %w", err)
	}
	return a, nil
}

func appendAccessChange(dst []byte, c *AccessChange) []byte {
	return AppendBool(append(appendAccess(dst, &c.Access), c.Before[:]...), c.Delete)
}

func readAccessChange(r *Reader) AccessChange {
	return AccessChange{Access: readAccess(r), Before: r.Array16("previous version"), Delete: r.Bool("delete")}
}

func appendAccess(dst []byte, a *api.Access) []byte {
	dst = AppendUvarint(AppendString(AppendString(dst, a.Client), a.Etcd), uint64(len(a.Grants)))
	for _, g := range a.Grants {
		dst = AppendString(AppendString(dst, g.Table), g.Role)
	}
	return dst
}

func readAccess(r *Reader) api.Access {
	a := api.Access{Client: r.String("client", api.MaxClient), Etcd: r.String("etcd table", api.MaxTable)}
	a.Grants = make([]api.TableGrant, r.Count("grants", 2))
	for i := range a.Grants {
		a.Grants[i] = api.TableGrant{Table: r.String("table", api.MaxTable), Role: r.String("role", maxText)}
	}
	return a
}
