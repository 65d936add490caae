package leases

import (
	"fmt"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/escape"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

// Command returns `tidal leases`.
func Command(sh console.App) *cli.Command {
	a := &app{sh}
	flags := func(more ...cli.Flag) []cli.Flag {
		return append(append(console.RowFlags(), console.OutputFlag()), more...)
	}
	return &cli.Command{
		Name:  "leases",
		Usage: "let groups of rows of a history table expire together",
		Subcommands: []*cli.Command{
			{
				Name: "grant", Usage: "create a lease and print its id", UsageText: "tidal leases grant TABLE --ttl DURATION",
				Description: "`tidal rows put --lease` attaches rows. They are deleted when the lease expires or is revoked.",
				Flags:       flags(console.TTLFlag("the lease expires after this `DURATION` without a renewal")), Action: a.leasesGrant,
			},
			{
				Name: "list", Usage: "print the leases, the next to expire first", UsageText: "tidal leases list TABLE",
				Flags: flags(), Action: a.leasesList,
			},
			{
				Name: "show", Usage: "print a lease with the keys of its rows", UsageText: "tidal leases show TABLE LEASE",
				Flags: flags(), Action: a.leaseAction(a.Connect, a.describeLease),
			},
			{
				Name: "renew", Usage: "restart a lease's TTL", UsageText: "tidal leases renew TABLE LEASE",
				Flags: flags(), Action: a.leaseAction(a.ConnectToChange, a.renewLease),
			},
			{
				Name: "remove", Usage: "end a lease and delete its rows; a missing lease is no error", UsageText: "tidal leases remove TABLE LEASE",
				Description: "Revoking the lease of a lock's holder passes the lock on at once, while that holder may still be working.",
				Flags:       console.RowFlags(),
				Action:      a.leaseAction(a.ConnectToChange, a.removeLease),
			},
			{
				Name: "locks", Usage: "print the held locks and elections, with their holders", UsageText: "tidal leases locks TABLE",
				Flags: flags(), Action: a.leasesLocks,
			},
		},
	}
}

func (a *app) leasesGrant(c *cli.Context) error {
	args, err := console.TableArgs(c, "TABLE")
	if err != nil {
		return err
	}
	ttl, err := console.TTL(c)
	if err != nil {
		return err
	}
	if ttl == 0 {
		return fault.Usagef("a lease needs --ttl, as in --ttl 30s")
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	l, err := cl.GrantLease(c.Context, args[0], ttl)
	switch {
	case err != nil:
		return fmt.Errorf("grant a lease in table %s: %w", args[0], err)
	case console.Format(c) == console.FormatJSON:
		return a.WriteJSON(l)
	}
	_, err = fmt.Fprintln(a.Stdout, l.ID)
	return err
}

// leaseAction returns the action of a command whose arguments are TABLE LEASE.
func (a *app) leaseAction(
	connect func(*cli.Context) (*client.Client, error),
	do func(c *cli.Context, cl *client.Client, table string, id api.LeaseID) error,
) cli.ActionFunc {
	return func(c *cli.Context) error {
		args, err := console.TableArgs(c, "TABLE", "LEASE")
		if err != nil {
			return err
		}
		id, err := console.ParseLease("argument LEASE", args[1])
		if err != nil {
			return err
		}
		cl, err := connect(c)
		if err != nil {
			return err
		}
		defer cl.Close()
		if err = do(c, cl, args[0], id); err != nil {
			return fmt.Errorf("%s a lease: %w", c.Command.Name, err)
		}
		return nil
	}
}

func (a *app) describeLease(c *cli.Context, cl *client.Client, table string, id api.LeaseID) error {
	l, err := cl.Lease(c.Context, table, id)
	switch {
	case err != nil:
		return err
	case console.Format(c) == console.FormatJSON:
		return a.WriteJSON(l)
	}
	if err = a.leaseTable(l); err != nil || len(l.Keys)+len(l.BinaryKeys) == 0 {
		return err
	}
	var keys [][]string
	for _, key := range l.Keys {
		keys = append(keys, []string{escape.Printable(key)})
	}
	for _, key := range l.BinaryKeys {
		keys = append(keys, []string{escape.Printable(string(key))})
	}
	if _, err = fmt.Fprintln(a.Stdout); err != nil {
		return err
	}
	return a.WriteTable([]string{"KEY"}, keys)
}

func (a *app) renewLease(c *cli.Context, cl *client.Client, table string, id api.LeaseID) error {
	l, err := cl.RenewLease(c.Context, table, id)
	switch {
	case err != nil:
		return err
	case console.Format(c) == console.FormatJSON:
		return a.WriteJSON(l)
	}
	return a.leaseTable(l)
}

func (a *app) removeLease(c *cli.Context, cl *client.Client, table string, id api.LeaseID) error {
	list, _ := cl.Locks(c.Context, table) // the revocation reports a failure
	for i := range list.Locks {
		if l := &list.Locks[i]; l.Holder.Lease == id {
			a.Notef("warning: this passes the lock %s on, while its holder may still be working", escape.Printable(l.Name))
		}
	}
	return cl.RevokeLease(c.Context, table, id)
}

func (a *app) leaseTable(leases ...api.TableLease) error {
	seconds := func(n int64) string { return (time.Duration(n) * time.Second).String() }
	rows := make([][]string, len(leases))
	for i, l := range leases {
		rows[i] = []string{l.ID.String(), seconds(l.TTL), seconds(l.Remaining)}
	}
	return a.WriteTable([]string{"LEASE", "TTL", "REMAINING"}, rows)
}

func (a *app) leasesList(c *cli.Context) error {
	args, err := console.TableArgs(c, "TABLE")
	if err != nil {
		return err
	}
	cl, err := a.Connect(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	list, err := cl.Leases(c.Context, args[0], api.MaxRows)
	if err != nil {
		return fmt.Errorf("list the leases of table %s: %w", args[0], err)
	}
	if list.Count > len(list.Leases) {
		defer a.Notef("these are the first %d of %d leases", len(list.Leases), list.Count)
	}
	if console.Format(c) == console.FormatJSON {
		return a.WriteJSON(list)
	}
	return a.leaseTable(list.Leases...)
}

func (a *app) leasesLocks(c *cli.Context) error {
	args, err := console.TableArgs(c, "TABLE")
	if err != nil {
		return err
	}
	cl, err := a.Connect(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	list, err := cl.Locks(c.Context, args[0])
	switch {
	case err != nil:
		return fmt.Errorf("list the locks of table %s: %w", args[0], err)
	case console.Format(c) == console.FormatJSON:
		return a.WriteJSON(list)
	}
	rows := make([][]string, len(list.Locks))
	for i := range list.Locks {
		l := &list.Locks[i]
		holder := escape.Printable(string(l.Holder.Value))
		if console.IsTerminal(a.Stdout) {
			holder = phrase.Clipped(holder)
		}
		rows[i] = []string{
			escape.Printable(l.Name), phrase.Number(l.Holder.Created.Index), l.Holder.Lease.String(), strconv.Itoa(l.Waiters), holder,
		}
		if !l.Holder.Contends(l.Name) {
			rows[i] = []string{escape.Printable(l.Name), "-", "-", strconv.Itoa(l.Waiters), "blocked by the row " + escape.Printable(l.Holder.Key)}
		}
	}
	return a.WriteTable([]string{"LOCK", "TOKEN", "LEASE", "WAITERS", "HOLDER"}, rows)
}
