package fleet

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
)

// Etcd is a cluster of etcd with its default settings.
type Etcd struct {
	*Site

	peers    map[string]string // the members' peer URLs
	gateways map[string]string // and those of their JSON gateways
}

// StartEtcd starts up to three members.
func StartEtcd(t *testing.T, tr Transport, members int) *Etcd {
	t.Helper()
	c := &Etcd{Site: newSite(t, tr), peers: map[string]string{}, gateways: map[string]string{}}
	for _, name := range all {
		c.peers[name] = "http://" + Address(t)
		c.gateways[name] = strings.Replace(c.url(name), c.addresses[name], Address(t), 1)
	}
	c.members = slices.Clone(founders[:members])
	for _, name := range c.members {
		c.start(name)
	}
	for _, name := range c.members {
		c.awaitRead(name)
	}
	return c
}

func (c *Etcd) start(name string) {
	c.t.Helper()
	member := serverconfig.Etcd{
		Name: name, Data: filepath.Join(c.Dir, name), Joins: slices.Contains(joiners, name), TLS: c.certs().Node(name),
		ClientURL: c.url(name), HTTPURL: c.gateways[name], PeerURL: c.peers[name],
		Members: mapped(c.members, func(member string) string { return member + "=" + c.peers[member] }),
	}
	c.processes[name] = NewProcess(c.t, c.Dir, name, append([]string{Tool(c.t, "etcd")}, member.Args()...)...)
	c.processes[name].Start()
}

// RollBySIGTERM stops and starts every member.
func (c *Etcd) RollBySIGTERM() {
	c.t.Helper()
	for _, name := range c.members {
		c.processes[name].Stop(syscall.SIGTERM)
		c.processes[name].Start()
		c.awaitRead(name)
		<-time.After(Soak)
	}
}

// KillEach kills every member in turn, and starts it again after the others have taken over.
func (c *Etcd) KillEach() {
	c.t.Helper()
	c.killEach(c.awaitRead)
}

// Gateway returns the URL of a member's JSON gateway.
func (c *Etcd) Gateway(name string) string { return c.gateways[name] }

// Renew gives every member a new key and certificate. etcd reads them at each handshake, and keeps its connections.
func (c *Etcd) Renew() {
	c.t.Helper()
	c.renewFiles()
}

// Scale adds two members as learners and promotes them, and then removes two founders. Each step is repeated until
// etcd considers the cluster healthy enough.
func (c *Etcd) Scale() {
	c.t.Helper()
	admin := c.Client(c.url("c"))
	for _, name := range joiners {
		var id uint64
		Await(c.t, "the addition of "+name, func(ctx context.Context) error {
			added, err := admin.MemberAddAsLearner(ctx, []string{c.peers[name]})
			if err == nil {
				id = added.Member.ID
			}
			return err
		})
		// A new member asks one of the others for the list of members, and exits if it is not on
		// that list. A member that answers a linearizable read has applied the addition.
		for _, member := range c.members {
			c.awaitRead(member)
		}
		c.members = append(c.members, name)
		c.start(name)
		c.processes[name].Await("the promotion of "+name, func(ctx context.Context) error {
			_, err := admin.MemberPromote(ctx, id)
			return err
		})
	}
	for _, name := range leavers {
		<-time.After(Soak)
		Await(c.t, "the removal of "+name, func(ctx context.Context) error {
			list, err := admin.MemberList(ctx)
			if err != nil {
				return err
			}
			for _, m := range list.Members {
				if m.Name == name {
					_, err = admin.MemberRemove(ctx, m.ID)
				}
			}
			return err
		})
		c.processes[name].AwaitExit()
		c.members = slices.DeleteFunc(c.members, func(member string) bool { return member == name })
	}
}
