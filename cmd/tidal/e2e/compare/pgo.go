package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/pprof/profile"
)

// profiledScenarios are the shapes that the profile for the compiler covers.
const profiledScenarios = "put,put-many-clients,range,lease-keepalive,put-100KB,txn-100-puts,paged-list,keys-only,count,range-overwritten"

const (
	// roundSeconds is the length of each profile that a node is asked for, one after another, until the load has ended.
	roundSeconds = 2
	// shapeWeight is the time to which the samples of each shape are scaled, so that all shapes count the same.
	shapeWeight = 10 * time.Second
	// usedFrames is the depth of a stack that the compiler reads: a function, and its caller.
	usedFrames = 2
	// cpuValue is the position of the nanoseconds among the values of a sample.
	cpuValue = 1
)

// cpuDuring returns the CPU time of the servers during a load. With -pgo it also profiles them.
func (t *trial) cpuDuring(ctx context.Context, load func() error) (time.Duration, error) {
	before := t.cpu()
	var err error
	if t.pgo == "" {
		err = load()
	} else {
		err = t.profileDuring(ctx, load)
	}
	return t.cpu() - before, err
}

// profileDuring adds the profile of all nodes during a load to those of the run.
func (t *trial) profileDuring(ctx context.Context, load func() error) error {
	var hasEnded atomic.Bool
	var mu sync.Mutex
	var rounds []*profile.Profile
	var failed [nodes]error
	var profiling sync.WaitGroup
	for node := range nodes {
		profiling.Go(func() {
			for !hasEnded.Load() {
				var round *profile.Profile
				round, failed[node] = t.fetchProfile(ctx, node, roundSeconds)
				if failed[node] != nil {
					return
				}
				mu.Lock()
				rounds = append(rounds, round)
				mu.Unlock()
			}
		})
	}

	err := load()
	hasEnded.Store(true)
	profiling.Wait()
	if err = errors.Join(err, errors.Join(failed[:]...)); err != nil {
		return err
	}

	shape, err := weighShape(rounds)
	if err == nil {
		t.profiles = append(t.profiles, shape)
	}
	return err
}

// fetchProfile returns the CPU profile of a node's next seconds.
func (t *trial) fetchProfile(ctx context.Context, node, seconds int) (*profile.Profile, error) {
	url := "https://" + t.addrs[node] + "/v1/node/profile?kind=cpu&seconds="
	if t.store == etcd {
		url = "https://" + t.webAddrs[node] + "/debug/pprof/profile?seconds="
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprint(url, seconds), nil)
	if err != nil {
		return nil, err
	}
	body, err := exchange(&http.Client{Transport: &http.Transport{TLSClientConfig: t.tls.Clone(), DisableKeepAlives: true}}, req)
	if err != nil {
		return nil, err
	}
	return profile.ParseData(body)
}

// weighShape merges the profiles of one shape, and scales them to shapeWeight.
func weighShape(rounds []*profile.Profile) (*profile.Profile, error) {
	shape, err := profile.Merge(rounds)
	if err != nil {
		return nil, err
	}
	spent := cpuIn(shape)
	if spent == 0 {
		return nil, errors.New("the profile has no samples: raise -scale")
	}
	shape.Scale(float64(shapeWeight) / float64(spent))
	return shape, nil
}

func cpuIn(p *profile.Profile) (spent time.Duration) {
	for _, sample := range p.Sample {
		spent += time.Duration(sample.Value[cpuValue])
	}
	return spent
}

// mergeForCompiler merges profiles, and keeps only what the compiler reads. The result is small, and has no path of the
// machine that made it.
func mergeForCompiler(shapes []*profile.Profile) (*profile.Profile, error) {
	for _, shape := range shapes {
		shape.Mapping = nil
		for _, sample := range shape.Sample {
			sample.Location = sample.Location[:min(len(sample.Location), usedFrames)]
			sample.Label = nil
		}
		for _, location := range shape.Location {
			location.Mapping = nil
			location.Address = 0
		}
		for _, function := range shape.Function {
			function.Filename = ""
		}
	}
	return profile.Merge(shapes)
}

// writeProfile writes the file for the flag -pgo of go build.
func writeProfile(path string, shapes []*profile.Profile) error {
	merged, err := mergeForCompiler(shapes)
	if err != nil {
		return err
	}
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(merged.Write(file), file.Close())
}
