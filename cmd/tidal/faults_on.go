//go:build unix && faults

package main

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"tidal/node"
	"tidal/node/api"
)

// raised overrides the feature levels, as in -ldflags "-X main.raised=1-2". Text before a
// colon is a marker, by which tests find the value and patch it in the binary.
var raised string //nolint:gochecknoglobals // as stamped

// levels returns the feature levels that this binary announces.
func levels() (api.Levels, error) {
	if raised == "" {
		return node.Levels(), nil
	}
	low, high, _ := strings.Cut(raised[strings.LastIndex(raised, ":")+1:], "-")
	least, err1 := strconv.ParseUint(low, 10, 64)
	most, err2 := strconv.ParseUint(high, 10, 64)
	return api.Levels{Min: least, Max: most}, errors.Join(err1, err2)
}

// faults applies TIDAL_FAULTS, as in "listen-delay=1.5s,no-patience". The variable also sets
// some harmless limits.
func (a *app) faults(o *node.Options) error {
	f := &o.Faults
	text, ok := a.Env("TIDAL_FAULTS")
	if !ok || text == "" {
		return nil
	}
	for word := range strings.SplitSeq(text, ",") {
		name, value, _ := strings.Cut(word, "=")
		var err error
		switch name {
		case "lease-before-listen":
			f.LeaseBeforeListen = true
		case "no-patience":
			f.NoPatience = true
		case "advertise-member":
			f.AdvertiseMember = true
		case "no-address-proof":
			f.NoAddressProof = true
		case "no-request-ids":
			f.NoRequestIDs = true
		case "certs-cut":
			f.CertsCut = true
		case "never-quiet":
			f.NeverQuiet = true
		case "no-apply-turns":
			f.NoApplyTurns = true
		case "no-answer-budget":
			f.NoAnswerBudget = true
		case "no-scan-turns":
			f.NoScanTurns = true
		case "no-frontier":
			f.NoFrontier = true
		case "sideload-bytes":
			o.Limits.SideloadBytes, err = strconv.Atoi(value)
		case "snapshot-rate":
			o.Limits.SnapshotRate, err = strconv.ParseInt(value, 10, 64)
		case "log-bytes":
			o.Limits.LogBytes, err = strconv.ParseInt(value, 10, 64)
		default:
			if d := faultDurations(o)[name]; d != nil {
				*d, err = time.ParseDuration(value)
			} else if !silent(f, name) {
				err = fmt.Errorf("unknown fault %q", word)
			}
		}
		if err != nil {
			return fmt.Errorf("TIDAL_FAULTS: %w", err)
		}
	}
	return nil
}

// faultDurations returns the faults that take a duration, by name.
func faultDurations(o *node.Options) map[string]*time.Duration {
	f := &o.Faults
	return map[string]*time.Duration{
		"issuer-clock":  &f.IssuerClock,
		"listen-delay":  &f.ListenDelay,
		"handover-hold": &f.HandOverHold,
		"suspect-after": &f.SuspectAfter,
		"stall-after":   &f.StallAfter,
		"return-after":  &f.ReturnAfter,
		"settle-after":  &f.SettleAfter,
		"compare-every": &o.Limits.CompareEvery,
	}
}

// silent enables a fault that loses or corrupts data, and reports whether the name is such a fault.
func silent(f *node.Faults, name string) bool {
	switch name {
	case "unset-frontier":
		f.UnsetFrontier = true
	case "any-target":
		f.AnyTarget = true
	case "flip-values":
		f.FlipValues = true
	case "admit-older":
		f.AdmitOlder = true
	case "stale-reads":
		f.StaleReads = true
	case "ack-before-sync":
		f.AckBeforeSync = true
	default:
		return false
	}
	return true
}

// topFault returns TIDAL_TOP_FAULT: update, command, goroutine, timer or fatal.
func (a *app) topFault() string {
	what, _ := a.Env("TIDAL_TOP_FAULT")
	return what
}
