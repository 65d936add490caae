package main

import (
	"fmt"
	"slices"
	"sync"
	"time"
)

// meter collects the results of concurrent requests.
type meter struct {
	begun time.Time

	mu      sync.Mutex
	samples []time.Duration // the latencies of the requests that succeeded
	failed  int
	first   error
}

// add records a request that has just ended.
func (m *meter) add(begun time.Time, err error) {
	took := time.Since(begun)
	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil {
		m.samples = append(m.samples, took)
	} else {
		m.failed++
		if m.first == nil {
			m.first = err
		}
	}
}

// end returns the measurement, or an error if a request failed: a store that refuses requests would look fast.
func (m *meter) end() (*measurement, error) {
	switch {
	case m.failed > 0:
		return nil, fmt.Errorf("%d of %d requests failed, the first with: %w", m.failed, m.failed+len(m.samples), m.first)
	case len(m.samples) == 0:
		return nil, fmt.Errorf("no request was sent in %s", time.Since(m.begun))
	}
	return &measurement{m.samples, time.Since(m.begun)}, nil
}

// measurement is the result of a load.
type measurement struct {
	samples []time.Duration
	length  time.Duration
}

func (m *measurement) perSecond() float64 { return float64(len(m.samples)) / m.length.Seconds() }

// latency returns a percentile, in milliseconds.
func (m *measurement) latency(percent int) float64 {
	took := slices.Sorted(slices.Values(m.samples))
	return float64(took[(len(took)-1)*percent/100].Microseconds()) / 1000
}
