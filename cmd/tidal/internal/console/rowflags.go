package console

import (
	"time"

	"github.com/urfave/cli/v2"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
)

// RowFlags returns the flags of every command for rows or leases.
func RowFlags() []cli.Flag { return append(ConnectFlags(), RequestTimeoutFlag()) }

// ConsistencyFlag returns --consistency.
func ConsistencyFlag() cli.Flag {
	return &cli.StringFlag{
		Name:  "consistency",
		Usage: "read `MODE`: linearizable, or local for the answering node's replica, which may lag",
		Value: "linearizable",
	}
}

// ReadOptions reads ConsistencyFlag.
func ReadOptions(c *cli.Context) (o client.ReadOptions, err error) {
	switch how := c.String("consistency"); how {
	case "local":
		o.Local = true
	case "linearizable":
	default:
		return o, fault.WithHint(fault.Usagef("unknown --consistency %q", how), "use linearizable or local")
	}
	return o, nil
}

// TTLFlag returns --ttl.
func TTLFlag(usage string) cli.Flag { return &cli.StringFlag{Name: "ttl", Usage: usage} }

// TTL reads TTLFlag. The result is 0 if the flag is not set.
func TTL(c *cli.Context) (time.Duration, error) {
	if !c.IsSet("ttl") {
		return 0, nil
	}
	ttl, err := api.ParseTTL(c.String("ttl"))
	if err != nil {
		return 0, fault.WithHint(fault.Usagef("--ttl: %s", api.AsError(err).Message), api.AsError(err).Hint)
	}
	return ttl, nil
}

// ParseLease reads the id of a lease from the argument or flag that what names.
func ParseLease(what, text string) (api.LeaseID, error) {
	id, err := api.ParseLeaseID(text)
	if err != nil {
		return 0, fault.WithHint(fault.Usagef("%s: %s", what, api.AsError(err).Message), "`tidal leases grant` creates one, and `tidal leases list` lists them")
	}
	return id, nil
}
