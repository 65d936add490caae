package valkey

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
)

// This file carries the canary's counters from one run of a roll to the next.

const (
	savedCanaryVersion = 1
	// maxSavedCounters keeps the saved state below 2 KiB.
	maxSavedCounters = 64
	// trustedKeyLife is a little shorter than the life of the keys, because the clocks may differ.
	trustedKeyLife = 23 * time.Hour
)

// savedCanary is the result of Save.
type savedCanary struct {
	Version int `json:"version"`
	// Counters has the acknowledged value of each key, by the number in its name.
	Counters map[string]int64 `json:"counters,omitempty"`
	// OwnWrites says how much of each counter this roll has written. It is in the order of the sorted keys of Counters,
	// because a second map would not fit.
	OwnWrites []int64 `json:"own_writes,omitempty"`

	canaryProgress
}

// canaryProgress is the canary's state besides its counters.
type canaryProgress struct {
	// RenewedAt is the last time at which all keys got their full life.
	RenewedAt time.Time `json:"renewed_at"`
	// EarlierLosses counts the writes that earlier runs have found to be lost.
	EarlierLosses uint64 `json:"lost,omitempty"`
	// IsSearched is set if a search has covered every write so far.
	IsSearched bool `json:"searched,omitempty"`
	// HasExpiredWrites is set if keys have expired before a search has covered them.
	HasExpiredWrites bool `json:"expired,omitempty"`
}

// Begin implements system.Canary.
func (c *canary) Begin(start system.CanaryStart) error {
	present := slices.DeleteFunc(slices.Clone(c.entrances), func(n system.Node) bool { return slices.Contains(start.Away, n.ID) })
	if len(present) > 0 {
		c.entrances = present
	}
	c.cluster.runningCanary.Store(c)
	if start.Earlier == nil {
		return nil
	}

	var saved savedCanary
	if err := json.Unmarshal(start.Earlier, &saved); err != nil {
		return fmt.Errorf("read the saved state of the canary: %w", err)
	}
	if saved.Version != savedCanaryVersion {
		return fmt.Errorf("the saved state of the canary has the unknown version %d", saved.Version)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.progress = saved.canaryProgress

	if len(saved.Counters) > 0 && time.Since(saved.RenewedAt) > trustedKeyLife {
		c.mu.progress.HasExpiredWrites = saved.HasExpiredWrites || !saved.IsSearched
		return nil
	}
	for i, number := range slices.Sorted(maps.Keys(saved.Counters)) {
		key := c.keyNamedLocked(canaryPrefix + number)
		key.counter.Continue(saved.Counters[number], 0)
		key.noteWrite(saved.RenewedAt)
		if i < len(saved.OwnWrites) {
			key.counter.ContinueOwnWrites(saved.OwnWrites[i])
		}
	}
	return nil
}

// Save implements system.Canary.
func (c *canary) Save() []byte {
	c.mu.Lock()
	defer c.mu.Unlock()

	saved := savedCanary{Version: savedCanaryVersion, Counters: map[string]int64{}, canaryProgress: c.mu.progress}
	for _, key := range c.mu.allKeys {
		saved.EarlierLosses += key.knownLosses()

		acknowledged := key.counter.Acknowledged()
		if acknowledged > 0 && len(saved.Counters) < maxSavedCounters {
			saved.Counters[strings.TrimPrefix(key.name, canaryPrefix)] = acknowledged
		}
	}
	for _, number := range slices.Sorted(maps.Keys(saved.Counters)) {
		saved.OwnWrites = append(saved.OwnWrites, c.keyNamedLocked(canaryPrefix+number).counter.OwnWrites())
	}

	text, _ := json.Marshal(saved) //nolint:errchkjson // Numbers and a time that was read or is the present always encode.
	return text
}

// keyNamedLocked returns the key of that name, which it adds if no run has used it yet.
func (c *canary) keyNamedLocked(name string) *canaryKey {
	if at := slices.IndexFunc(c.mu.allKeys, func(key *canaryKey) bool { return key.name == name }); at >= 0 {
		return c.mu.allKeys[at]
	}

	key := &canaryKey{name: name}
	key.mu.lastServer = c.entrances[0]
	c.mu.allKeys = append(c.mu.allKeys, key)
	return key
}

// knownLosses counts the lost writes that this run has found so far.
func (k *canaryKey) knownLosses() uint64 { return k.counter.Lost(0, 0) }

// What follows lets the canary vouch for the files of a primary that has restarted in place. The canary writes until the
// stop, so files that are empty or older lack some of its writes.

// canaryVouchesForFiles reports whether the canary wrote to a primary's shard before that primary started, and the primary
// has all of the canary's writes. askedAt is a time before the primary has answered INFO.
func (c *cluster) canaryVouchesForFiles(ctx context.Context, primary *node, askedAt time.Time) bool {
	writer := c.runningCanary.Load()
	// After an eviction, the canary takes the loss of its key for none.
	if writer == nil || primary.info.number("evicted_keys") > 0 {
		return false
	}
	seconds, err := strconv.ParseInt(primary.info["uptime_in_seconds"], 10, 32)
	key := writer.keyWithoutEarlierLossesOn(primary)
	if err != nil || key == nil {
		return false
	}

	// The uptime is in whole seconds, so it may be one too low.
	earliestStart := askedAt.Add(-time.Duration(seconds+1) * time.Second)
	expected := key.counter.Acknowledged()
	if expected == 0 || !key.wasWrittenBefore(earliestStart) {
		return false
	}

	answer := c.queries.ask(ctx, primary.Node, "GET "+key.name)[0]
	stored, err := strconv.ParseUint(answer.Value, 10, 64)
	return answer.Err == nil && err == nil && facts.LevelOf(stored) >= expected && key.knownLosses() == 0
}

// keyWithoutEarlierLossesOn returns the canary's key that a primary holds. It returns nil if there is none, or if an
// earlier run has found a loss, because the journal does not say in which shard that was.
func (c *canary) keyWithoutEarlierLossesOn(primary *node) *canaryKey {
	c.mu.Lock()
	defer c.mu.Unlock()

	own := entryByID(primary.entries, primary.valkeyID)
	if own == nil || c.mu.progress.EarlierLosses > 0 {
		return nil
	}
	at := slices.IndexFunc(c.mu.allKeys, func(key *canaryKey) bool { return own.holdsSlot(slotOf(key.name)) })
	if at < 0 {
		return nil
	}
	return c.mu.allKeys[at]
}

// noteWrite keeps the first time that it is given.
func (k *canaryKey) noteWrite(at time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.mu.writtenAt.IsZero() {
		k.mu.writtenAt = at
	}
}

func (k *canaryKey) wasWrittenBefore(moment time.Time) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return !k.mu.writtenAt.IsZero() && k.mu.writtenAt.Before(moment)
}
