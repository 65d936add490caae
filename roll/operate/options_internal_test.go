package operate

import (
	"reflect"
	"testing"
	"time"

	"tidal/roll/clusterview"
	"tidal/roll/contexts"
	"tidal/roll/plans"
)

// mergedOptions returns the options that result from a request and the operator's file.
func mergedOptions(t *testing.T, request Request, file contexts.RollDefaults) plans.Options {
	t.Helper()
	var target contexts.Target
	target.Roll = file
	options, err := optionsOf(request, target)
	if err != nil {
		t.Fatalf("%+v: %v", request, err)
	}
	return options
}

func TestEachFieldOfARequestChangesOnlyItsOwnOption(t *testing.T) {
	for _, tc := range []struct {
		request Request
		change  func(*plans.Options)
	}{
		{Request{Only: []string{"a"}}, func(o *plans.Options) { o.Only = []string{"a"} }},
		{Request{Skip: []string{"a"}}, func(o *plans.Options) { o.Skip = []string{"a"} }},
		{Request{MaxUnavailable: new(2)}, func(o *plans.Options) { o.MaxUnavailable = 2 }},
		{Request{PauseAfter: new(2)}, func(o *plans.Options) { o.PauseAfter = 2 }},
		{Request{MaxRefusals: new(uint64(2))}, func(o *plans.Options) { o.MaxRefusals = 2 }},
		{Request{Settle: new("1h")}, func(o *plans.Options) { o.Settle = time.Hour }},
		{Request{Stall: new("1h")}, func(o *plans.Options) { o.Stall = time.Hour }},
		{Request{AllowUnavailable: new(true)}, func(o *plans.Options) { o.AllowUnavailable = true }},
		{Request{AllowConfigChange: new(true)}, func(o *plans.Options) { o.AllowConfigChange = true }},
		{Request{Changes: []string{"a"}}, func(o *plans.Options) { o.Changes = []string{"a"} }},
		{Request{UpgradeTo: "v1.0.0"}, func(o *plans.Options) { o.Version = "v1.0.0" }},
		{Request{If: new("true")}, func(o *plans.Options) { o.If = "true" }},
		{Request{HookBefore: new("true")}, func(o *plans.Options) { o.HookBefore = "true" }},
		{Request{HookAfter: new("true")}, func(o *plans.Options) { o.HookAfter = "true" }},
	} {
		want := plans.Options{MaxUnavailable: 1, Settle: 10 * time.Second, Stall: time.Minute, Driver: plans.DriverInPlace}
		tc.change(&want)
		if got := mergedOptions(t, tc.request, contexts.RollDefaults{}); !reflect.DeepEqual(got, want) {
			t.Errorf("\n got %+v\nwant %+v", got, want)
		}
	}
}

func TestKeysOfTheOperatorsFileActLikeARequest(t *testing.T) {
	for _, tc := range []struct {
		request Request
		file    contexts.RollDefaults
	}{
		{Request{Driver: new(plans.DriverExec), Command: new("true")}, contexts.RollDefaults{Driver: plans.DriverExec, Command: "true"}},
		{Request{MaxUnavailable: new(2), ByZone: new(true)}, contexts.RollDefaults{MaxUnavailable: 2, ByZone: true}},
		{Request{PauseAfter: new(2)}, contexts.RollDefaults{PauseAfter: 2}},
		{Request{MaxRefusals: new(uint64(2))}, contexts.RollDefaults{MaxRefusals: 2}},
		{Request{Settle: new("1h")}, contexts.RollDefaults{Settle: "1h"}},
		{Request{Stall: new("1h")}, contexts.RollDefaults{Stall: "1h"}},
		{Request{AllowUnavailable: new(true)}, contexts.RollDefaults{AllowUnavailable: true}},
		{Request{HookBefore: new("true")}, contexts.RollDefaults{HookBefore: "true"}},
		{Request{HookAfter: new("true")}, contexts.RollDefaults{HookAfter: "true"}},
	} {
		want := mergedOptions(t, tc.request, contexts.RollDefaults{})
		if got := mergedOptions(t, Request{}, tc.file); !reflect.DeepEqual(got, want) {
			t.Errorf("the keys %+v:\n got %+v\nwant %+v", tc.file, got, want)
		}
	}
}

func TestRequestOverridesTheOperatorsFileEvenWithAnEmptyValue(t *testing.T) {
	request := Request{AllowUnavailable: new(false), MaxRefusals: new(uint64(0)), HookBefore: new("")}
	got := mergedOptions(t, request, contexts.RollDefaults{AllowUnavailable: true, MaxRefusals: 5, HookBefore: "true"})
	if want := mergedOptions(t, Request{}, contexts.RollDefaults{}); !reflect.DeepEqual(got, want) {
		t.Errorf("\n got %+v\nwant %+v", got, want)
	}
}

func TestGeneratedStallDoesNotShortenAReboot(t *testing.T) {
	for _, c := range []struct {
		command, stallInFile string
		want                 time.Duration
	}{
		{plans.PresetReboot, generatedStall, 15 * time.Minute},
		{plans.PresetPatch, "", 15 * time.Minute},
		{plans.PresetPatch, "3m", 3 * time.Minute},
		{"", generatedStall, 5 * time.Minute},
	} {
		var target contexts.Target
		target.Kind = clusterview.KindGeneric
		target.Roll = contexts.RollDefaults{Command: c.command, Stall: c.stallInFile}

		if options, err := optionsOf(Request{}, target); err != nil || options.Stall != c.want {
			t.Errorf("%+v: the stall is %s: %v", c, options.Stall, err)
		}
	}
}

func TestHooksAroundAHandoverNeedAProfileThatHandsOver(t *testing.T) {
	var ownCluster, withProfile, withDrain contexts.Target
	withProfile.Kind, withProfile.Profile = clusterview.KindGeneric, "patroni"
	withDrain.Kind, withDrain.Profile, withDrain.Drain = clusterview.KindGeneric, "patroni", "true"

	request := Request{HookBeforeHandover: new("one")}
	withProfile.Roll.HookAfterHandover = "two"
	if options, err := optionsOf(request, withProfile); err != nil || options.HookBeforeHandover != "one" || options.HookAfterHandover != "two" {
		t.Errorf("got %+v, %v", options, err)
	}

	for _, target := range []contexts.Target{ownCluster, withDrain} {
		if _, err := optionsOf(request, target); err == nil {
			t.Errorf("a hook that would never run is accepted for %+v", target)
		}
	}
}
