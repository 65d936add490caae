package main

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"sync"
)

const (
	serialScenario = "serial"
	profileSeconds = 15
)

// measureSerial profiles the nodes under 1,000 writers. Its figure is the most CPU for each put that a node has spent in
// the code that only one goroutine runs.
func measureSerial(ctx context.Context, t *trial) error {
	c, err := startEtcdAPI(ctx, t)
	if err != nil {
		return err
	}
	defer c.close()
	put := putOf(smallValue)
	writers := load{clients: manyClients, do: func(ctx context.Context, n int) error { return put(ctx, c, n, 0) }}
	var spent [nodes]int64
	m, err := writers.during(ctx, func() error {
		var failed [nodes]error
		var running sync.WaitGroup
		for node := range nodes {
			running.Go(func() { spent[node], failed[node] = t.serialTime(ctx, node) })
		}
		running.Wait()
		return errors.Join(failed[:]...)
	})
	if err != nil {
		return err
	}
	most := max(spent[0], spent[1], spent[2])
	t.record("CPU for each put, µs", float64(most)/1000/profileSeconds/m.perSecond(), atMost(1).times(etcd))
	return nil
}

// serialTime returns the nanoseconds of a profile in tidal's raft loop with its coroutines, or in etcd's apply.
func (t *trial) serialTime(ctx context.Context, node int) (int64, error) {
	p, err := t.fetchProfile(ctx, node, profileSeconds)
	if err != nil {
		return 0, err
	}
	serial := regexp.MustCompile(`rafthost\.\(\*Host\)\.Run$|rafthost\.\(\*Stepper\)\.fill$|\(\*EtcdServer\)\.applyAll$`)
	if found, _, _, _ := p.FilterSamplesByName(serial, nil, nil, nil); !found {
		return 0, fmt.Errorf("the profile has no function that matches %s", serial)
	}
	return cpuIn(p).Nanoseconds(), nil
}
