package recipe

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"tidal/roll"
	"tidal/roll/internal/system"
)

func TestValuesOfTheRouteAreChecked(t *testing.T) {
	for _, c := range []struct {
		values map[string]any
		drain  any
		want   string
	}{
		{map[string]any{"client_address": "db:6432", "poolers": "one, two:6433"}, nil, "db:6432 [one:6432 two:6433] <nil>"},
		{map[string]any{"client_address": "{front}:6432", "front": "db", "poolers": "{front}"}, nil, "db:6432 [db:6432] <nil>"},
		{map[string]any{"client_address": "db"}, nil, `values.client_address has "db": want HOST:PORT`},
		{map[string]any{"client_address": "db:1", "poolers": "{host}"}, nil, `values.poolers has "{host}"`},
		{map[string]any{"poolers": "one"}, nil, "values.poolers needs the value client_address"},
		{map[string]any{"client_address": "db:1", "poolers": "one"}, "true", "and the command drain exclude each other"},
		{map[string]any{"hold_limit": "2m"}, nil, `hold_limit is "2m"`},
		{map[string]any{"hold_drain_limit": "10s"}, nil, "less than half of hold_limit"},
	} {
		settings := patroniSettings()
		settings.Values = c.values
		settings.Drain = c.drain

		config, err := Read("db", settings)
		if got := fmt.Sprint(config.route, config.poolers, err); !strings.Contains(got, c.want) {
			t.Errorf("%v: got %q, want %q", c.values, got, c.want)
		}
	}
}

func TestHandoverThatWasGivenUpPausesTheRoll(t *testing.T) {
	cluster, fake := withFakeSystem(t, patroniSettings())
	fake.handoverError = &system.GivenUpError{Reason: "a transaction is too long", Hint: "wait"}

	_, err := cluster.Drain(t.Context(), "a", roll.Hold{})
	if trouble, pauses := errors.AsType[*roll.TroubleError](err); !pauses || trouble.Hint != "wait" {
		t.Errorf("the drain has returned %#v, so the roll would repeat it", err)
	}
}
