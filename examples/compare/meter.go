package main

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// cell is one measurement.
type cell struct {
	perSecond float64 // rows of successful requests
	p50, p99  float64 // milliseconds
	longest   float64 // milliseconds
	cpu       float64 // CPU seconds of all servers per 100,000 rows
	failed    float64 // requests
	loadAvg   float64 // of the machine over the last minute
	failure   string  // the first error

	// Of the bulk load:
	written   float64 // bytes written to disk for each byte of a replica's values
	elections float64
}

// String formats the cell for progress output.
func (c cell) String() string {
	s := fmt.Sprintf("%7.0f/s  p50 %6.2f  p99 %7.2f  max %7.1f ms  %6.1f CPU s/100,000  load %.1f", c.perSecond, c.p50, c.p99, c.longest, c.cpu, c.loadAvg)
	if c.failed > 0 {
		s += fmt.Sprintf("  %.0f failed: %s", c.failed, c.failure)
	}
	return s
}

// meter collects the results of concurrent requests.
type meter struct {
	pids  []int
	began time.Time
	cpu   float64

	mu   sync.Mutex
	took []time.Duration
	cell cell
}

func startMeter(s store) *meter {
	return &meter{pids: s.pids(), began: time.Now(), cpu: cpuSeconds(s.pids())}
}

// add records a request that has just ended.
func (m *meter) add(began time.Time, err error) {
	took := time.Since(began)
	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil {
		m.took = append(m.took, took)
	} else if m.cell.failed++; m.cell.failure == "" {
		m.cell.failure = err.Error()
	}
}

// result ends the measurement of requests with so many rows each.
func (m *meter) result(rowsEach int) (cell, error) {
	c := m.cell
	if len(m.took) == 0 {
		return c, fmt.Errorf("all requests failed; the first failure: %s", c.failure)
	}
	rows := float64(len(m.took) * rowsEach)
	c.perSecond = rows / time.Since(m.began).Seconds()
	c.cpu = (cpuSeconds(m.pids) - m.cpu) / rows * 100_000
	slices.Sort(m.took)
	ms := func(percent int) float64 { return float64(m.took[(len(m.took)-1)*percent/100].Microseconds()) / 1000 }
	c.p50, c.p99, c.longest, c.loadAvg = ms(50), ms(99), ms(100), loadAverage()
	return c, nil
}

// cpuSeconds returns the user and system time of processes.
func cpuSeconds(pids []int) (sum float64) {
	const ticks = 100 // USER_HZ, fixed on Linux
	for _, pid := range pids {
		b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			continue
		}
		_, rest, _ := strings.Cut(string(b[bytes.LastIndexByte(b, ')'):]), " ")
		f := strings.Fields(rest) // from the third field on: see proc(5)
		for _, s := range f[11:13] {
			v, _ := strconv.ParseFloat(s, 64)
			sum += v / ticks
		}
	}
	return sum
}

func loadAverage() float64 {
	b, _ := os.ReadFile("/proc/loadavg")
	first, _, _ := strings.Cut(string(b), " ")
	v, _ := strconv.ParseFloat(first, 64)
	return v
}
