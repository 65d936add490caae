package recipe

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/roll/canary"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/internal/machine"
	"tidal/roll/internal/system"
	"tidal/roll/profile/systems"
)

// This file deals with what stands between the applications and the nodes: their route, and the poolers on it.

const (
	// routeLimit is the time after which an attempt on the route has failed. It is above the longest hold.
	routeLimit = time.Minute
	// poolerOutputLimit allows for the list of some ten thousand connections.
	poolerOutputLimit = 8 << 20
)

// kindPooler is the kind of the finding that a pooler is paused.
const kindPooler = "pooler"

// route reads the values that describe the applications' route.
func (p *problems) route(c *Config, s *Settings) {
	if c.profile == nil {
		return
	}

	if text := c.rawValues[systems.ValueClientAddress]; text != "" {
		var err error
		c.route, err = systems.ParseAddress(fill(text, c.values), "")
		p.add("values."+systems.ValueClientAddress, err)
	}

	text := c.rawValues[systems.ValuePoolers]
	if c.profileName != systems.Patroni || text == "" {
		return
	}

	var err error
	c.poolers, err = systems.ParsePoolers(fill(text, c.values))
	switch {
	case err != nil:
	case c.rawValues[systems.ValueClientAddress] == "":
		err = errors.New("needs the value client_address, because only a request through that address shows that the hold has worked")
	case s.Drain != nil && !s.DrainStops:
		err = errors.New("and the command drain exclude each other, because only the built-in switchover holds poolers")
	}
	p.add("values."+systems.ValuePoolers, err)
}

// routeCanary returns the canary that takes the applications' route, or nil.
func (c *Cluster) routeCanary() *canary.Canary {
	address := c.Config.route
	if address.Host == "" {
		return nil
	}
	routed, hasOneAddress := c.builtIn().(system.Routed)
	if !hasOneAddress {
		return nil
	}

	places := newRoutePlaces()
	return &canary.Canary{
		Address: address.String(),
		Every:   system.RouteInterval,
		Attempt: func(ctx context.Context, _ uint64) string {
			if err := places.try(ctx, routed.TryRoute); err != nil {
				return c.routeFailureText(err)
			}
			return ""
		},
	}
}

// routeFailureText returns a single line, because a driver may list the failures of several addresses on lines of their own.
func (c *Cluster) routeFailureText(err error) string {
	return strings.Join(strings.Fields(c.profileError(err).Error()), " ")
}

// routeFailureFormat takes the address and the cause.
const routeFailureFormat = "the applications' route through %s fails: %s"

// lookAtRoute is checkRoute for a survey, and so writes nothing. It returns nil if the recipe names no route.
func (c *Cluster) lookAtRoute(ctx context.Context) error {
	if c.Config.route.Host == "" {
		return nil
	}
	routed, hasOneAddress := c.builtIn().(system.Routed)
	if !hasOneAddress {
		return nil
	}

	try := routed.TryRoute
	if writer, writes := routed.(system.RoutedByWrites); writes {
		try = writer.TryRouteWithoutWrite
	}

	ctx, cancel := context.WithTimeout(ctx, c.Config.canaryLimit)
	defer cancel()
	if err := try(ctx); err != nil {
		return fmt.Errorf(routeFailureFormat, c.Config.route.String(), c.routeFailureText(err))
	}
	return nil
}

// checkRoute tries the applications' route, so that a wrong password shows in the plan.
func (c *Cluster) checkRoute(ctx context.Context, rolled []clusterview.Node) []checks.Check {
	if c.Config.route.Host == "" {
		return nil
	}
	check := checks.Check{Name: checks.Route, Level: checks.OK, Detail: "a request through " + c.Config.route.String() + " succeeds"}

	route := c.routeCanary()
	if route == nil {
		check.Level = checks.Unknown
		check.Detail = "not checked: the value client_address, because the clients of this system connect to each node themselves"
		return []checks.Check{check}
	}

	ctx, cancel := context.WithTimeout(ctx, c.Config.canaryLimit)
	defer cancel()
	if failure := route.Attempt(ctx, 0); failure != "" {
		check.Level = checks.Block
		check.Detail = fmt.Sprintf(routeFailureFormat, route.Address, failure)
		check.Hint = "mend that route, or correct the value client_address"
	}

	// The route may fail just because the first node is not ready, so it must not block that node's restart.
	if isRepair := len(rolled) > 0 && !rolled[0].Ready(); isRepair && check.Level == checks.Block {
		check.Level = checks.Warn
		check.Hint = ""
	}
	return []checks.Check{check}
}

// holder returns the side of the profile that holds the poolers, or nil if the recipe names none.
func (c *Cluster) holder() system.Holder {
	if len(c.Config.poolers) == 0 {
		return nil
	}
	holder, _ := c.builtIn().(system.Holder)
	return holder
}

// checkHold tells whether the poolers can hold their clients. It returns no check if the leader is not among the nodes.
func (c *Cluster) checkHold(ctx context.Context, rolled []clusterview.Node) []checks.Check {
	at := slices.IndexFunc(rolled, func(n clusterview.Node) bool { return n.Role == clusterview.RoleLeader })
	if c.holder() == nil || at < 0 {
		return nil
	}

	warnings, err := c.holder().CheckHold(ctx, rolled[at].ID)
	if refusal, isRefusal := errors.AsType[*system.RefusalError](err); isRefusal {
		return []checks.Check{{Name: checks.Hold, Level: checks.Block, Detail: c.profileError(err).Error(), Hint: refusal.Hint}}
	}
	if err != nil {
		detail := fmt.Sprintf("it is unknown whether the poolers can hold their clients: %v", c.profileError(err))
		return []checks.Check{{Name: checks.Hold, Level: checks.Block, Detail: detail, Hint: unknownHint}}
	}

	results := []checks.Check{{Name: checks.Hold, Level: checks.OK, Detail: "each pooler can hold its clients, and leads to the primary"}}
	for _, warning := range warnings {
		results = append(results, checks.Check{Name: checks.Hold, Level: checks.Warn, Detail: shortened(warning)})
	}
	return results
}

// PausedPoolers returns a finding for each pooler of the recipe that is paused, or of which that is unknown. It logs in to
// their machines.
func (c *Cluster) PausedPoolers(ctx context.Context) []api.Finding {
	if c.holder() == nil {
		return nil
	}

	var findings []api.Finding
	for _, paused := range c.holder().PausedPoolers(ctx) {
		text := c.Config.secrets.hide(paused.Text)
		findings = append(findings, api.Finding{Kind: kindPooler, Severe: paused.IsOutage, Planned: paused.IsGuarded, Text: text})
	}
	return findings
}

// poolerAt implements system.Recipe.PoolerAt. It logs in as the recipe does on the nodes, unless that needs a key of a node.
func (c *Cluster) poolerAt(address systems.Address, password string) system.Pooler {
	values := map[string]string{"host": address.Host}
	_ = resolve(values, c.Config.rawValues) // The values that need a key of a node stay out.

	login := machine.PresetLogin
	if _, hasOwnLogin := values["ssh"]; hasOwnLogin {
		login = "{ssh}"
	}

	shell := c.shellOf(&member{vars: values})
	shell.Process.Input = password + "\n"
	shell.Process.StdoutKept = poolerOutputLimit
	return machine.OfRecipe(shell, login, "").Pooler(address.Port)
}

// holdNote says what the poolers do in a plan with a handover.
func (c *Config) holdNote() string {
	var addresses []string
	for _, address := range c.poolers {
		addresses = append(addresses, address.String())
	}
	return fmt.Sprintf("Meanwhile PgBouncer holds the clients of %s, for at most %s.", strings.Join(addresses, " and "), c.values["hold_limit"])
}

// The rest of this file keeps the canary on the applications' route from filling a pooler, and so locking out its other clients.

// routePlaces are the connections that the canary may occupy on the route. PgBouncer may not notice that a waiting client
// has left. So an attempt that has timed out keeps its place until the route works again, unless that is the last one.
type routePlaces struct {
	taken chan struct{}

	mu        sync.Mutex
	abandoned int
}

func newRoutePlaces() *routePlaces {
	return &routePlaces{taken: make(chan struct{}, system.RouteConnections)}
}

// try waits for a place, and then makes one request within routeLimit.
func (p *routePlaces) try(ctx context.Context, request func(context.Context) error) error {
	select {
	case p.taken <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	ctx, cancel := context.WithTimeout(ctx, routeLimit)
	defer cancel()
	err := request(ctx)

	p.mu.Lock()
	defer p.mu.Unlock()

	freed := 1
	switch {
	case err == nil:
		freed += p.abandoned
		p.abandoned = 0
	case ctx.Err() != nil && p.abandoned < cap(p.taken)-1:
		freed = 0
		p.abandoned++
	}

	for range freed {
		<-p.taken
	}

	return err
}
