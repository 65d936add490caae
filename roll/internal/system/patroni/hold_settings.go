package patroni

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"tidal/node/kit/duration"
	"tidal/roll/internal/machine"
	"tidal/roll/internal/system"
	"tidal/roll/systems"
)

const (
	valueHoldLimit      = "hold_limit"
	valueHoldDrainLimit = "hold_drain_limit"

	// longestHold stays below the minute for which the canary waits on the applications' route.
	longestHold = 50 * time.Second
)

// holdSettings are the values of a recipe that concern the hold.
type holdSettings struct{ limit, drainLimit time.Duration }

func readHoldSettings(values map[string]string) (holdSettings, error) {
	var settings holdSettings
	var err error

	settings.limit, err = duration.Parse(values[valueHoldLimit])
	if err != nil || settings.limit <= 0 || settings.limit > longestHold {
		return settings, fmt.Errorf("%s is %q: want a duration of up to %s, such as 20s", valueHoldLimit, values[valueHoldLimit], longestHold)
	}

	settings.drainLimit, err = duration.Parse(values[valueHoldDrainLimit])
	if err != nil || settings.drainLimit < 100*time.Millisecond || settings.drainLimit >= settings.limit/2 {
		return settings, fmt.Errorf("%s is %q: want at least 100ms, and less than half of %s, because the switchover needs the rest",
			valueHoldDrainLimit, values[valueHoldDrainLimit], valueHoldLimit)
	}

	if strings.ContainsAny(values[valueClientDatabase], "\"|\t\n") {
		return settings, fmt.Errorf("%s is %q: want a name without quotes, bars and tabs", valueClientDatabase, values[valueClientDatabase])
	}
	return settings, nil
}

// holdTerms returns the terms for a hold during which the server of a leader steps down.
func (c *cluster) holdTerms(ctx context.Context, leader databaseServer) (machine.HoldTerms, error) {
	startTime := selectValue[string](ctx, c.queries, leader, "select to_json("+machine.StartTimeExpression+")")
	if startTime.Err != nil {
		return machine.HoldTerms{}, system.Unknownf("the leader's PostgreSQL does not answer: %v", startTime.Err)
	}

	settings, _ := readHoldSettings(c.recipe.Nodes[0].Values) // checkValues has accepted them.
	login := c.applicationServer()
	return machine.HoldTerms{
		Database:      login.database,
		User:          login.user,
		FormerPrimary: startTime.Value,
		DrainLimit:    settings.drainLimit,
		Limit:         settings.limit,
	}, nil
}

// poolerAnswer is the result of one request to a pooler.
type poolerAnswer struct {
	address   systems.Address
	processes []machine.PoolerProcess
	err       error
}

// askPoolers sends a request to all poolers at once.
func (c *cluster) askPoolers(request func(system.Pooler) ([]machine.PoolerProcess, error)) []poolerAnswer {
	password := c.client.applicationPassword(c.applicationServer())

	answers := make([]poolerAnswer, len(c.recipe.Poolers))
	var asking sync.WaitGroup
	for i, address := range c.recipe.Poolers {
		asking.Go(func() {
			answers[i].address = address
			answers[i].processes, answers[i].err = request(c.recipe.PoolerAt(address, password))
		})
	}
	asking.Wait()
	return answers
}
