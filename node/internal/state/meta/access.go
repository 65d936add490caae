package meta

import (
	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

func accessClient(a *wire.Access) string { return a.Client }

// AccessOf returns the access record of a client, or nil if the client is not confined.
func (v *View) AccessOf(client string) *wire.Access {
	a, _ := find(v.Access, client, accessClient)
	return a
}

// AccessFor returns the grants that hold for a client, or nil if it has its certificate's role on every table.
func (v *View) AccessFor(p api.Principal) *api.Access {
	if a := v.AccessOf(p.Name); a != nil {
		return &a.Access
	}
	if v.Defaults.NoAccess && p.Role < api.RoleAdmin {
		return &api.Access{Client: p.Name, Grants: []api.TableGrant{}}
	}
	return nil
}

func (v *View) putAccess(a *wire.Access) Change {
	v.Access = put(v.Access, a, accessClient)
	return Change{Key: []byte(prefixAccess + a.Client), Value: wire.AppendAccess(nil, a)}
}

func (v *View) loadAccess(value []byte) error {
	a, err := wire.DecodeAccess(value)
	v.Access = put(v.Access, &a, accessClient)
	return err
}

// setAccess replaces or deletes a client's access record.
func (d *draft) setAccess(id api.RequestID, c *wire.AccessChange) wire.MetaAnswer {
	if err := c.Check(); err != nil {
		return refuse("%s", api.AsError(err).Message)
	}
	var version api.RequestID
	old := d.AccessOf(c.Client)
	if old != nil {
		version = old.Version
	}
	switch {
	case old == nil && c.Delete, old != nil && version == id: // a repetition
		return wire.MetaAnswer{}
	case version != c.Before:
		return wire.MetaAnswer{Code: api.CodePreconditionFailed, Message: "the grants of client " + c.Client + " have changed since this was planned"}
	case c.Delete:
		d.Access = drop(d.Access, c.Client, accessClient)
		d.record(Change{Key: []byte(prefixAccess + c.Client)})
	case old == nil && len(d.Access) >= api.MaxGrantedClients:
		return conflict("%d clients have grants, which is the limit: `tidal access reset` forgets one whose certificates have expired", len(d.Access))
	default:
		d.record(d.putAccess(&wire.Access{Access: c.Access, Version: id}))
	}
	return wire.MetaAnswer{Changed: true}
}
