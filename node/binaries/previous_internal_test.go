package binaries

import (
	"os"
	"runtime"
	"testing"
	"time"
)

const truncatedBinary = "\x7fELF\x02\x01"

func TestRepairOfADamagedBinaryKeepsThePreviousOne(t *testing.T) {
	node := nodeBeforeUpgrade(t)
	node.mu.running = sumOf(newScript)
	mustSucceed(t, os.Rename(node.path, node.previous()))
	replaceFile(t, node.path, truncatedBinary)

	mustSucceed(t, node.InstallNow(sumOf(newScript)))
	wantFile(t, node.path, newScript)
	wantFile(t, node.previous(), oldScript)
}

func TestRepairOfADamagedBinaryMakesNoPreviousOne(t *testing.T) {
	node := nodeBeforeUpgrade(t)
	node.mu.running = sumOf(newScript)
	replaceFile(t, node.path, "")

	mustSucceed(t, node.InstallNow(sumOf(newScript)))
	if _, err := os.Lstat(node.previous()); err == nil {
		t.Error("the empty file has become the previous binary")
	}
}

func TestUpgradeOverADamagedBinaryKeepsTheRunningOne(t *testing.T) {
	node := nodeBeforeUpgrade(t)
	mustSucceed(t, os.Rename(node.path, node.staged(sumOf(oldScript)))) // This stands for the copy of the running binary.
	replaceFile(t, node.previous(), script("0.9", 0))
	replaceFile(t, node.path, truncatedBinary)

	mustSucceed(t, node.InstallNow(sumOf(newScript)))
	wantFile(t, node.previous(), oldScript)
}

func TestBinaryThatIsDamagedDuringTheTrialDoesNotBecomeThePreviousOne(t *testing.T) {
	node := nodeBeforeUpgrade(t)
	mustSucceed(t, node.Prepare(sumOf(newScript), ""))
	node.mu.running = sumOf(newScript)
	node.trialBinary = node.binary()
	replaceFile(t, node.path, truncatedBinary)

	mustSucceed(t, node.InstallNow(sumOf(newScript)))
	wantFile(t, node.previous(), oldScript)
}

func TestBinaryWhoseCheckTimesOutStillBecomesThePreviousOne(t *testing.T) {
	const slowScript = "#!/bin/sh\nexec sleep 60\n"
	node := nodeBeforeUpgrade(t)
	node.mu.running = sumOf(newScript)
	node.intactTimeout = time.Millisecond
	replaceFile(t, node.path, slowScript)

	mustSucceed(t, node.InstallNow(sumOf(newScript)))
	wantFile(t, node.previous(), slowScript)
}

// A binary that lacks only its end may still print its version.
func TestBinaryWithoutItsLastBytesIsDamaged(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only ELF files are examined")
	}
	node := nodeBeforeUpgrade(t)
	program, err := os.ReadFile(node.ownExecutable())
	mustSucceed(t, err)

	replaceFile(t, node.path, string(program))
	if isTruncated(node.path) {
		t.Error("a whole binary counts as truncated")
	}

	replaceFile(t, node.path, string(program[:len(program)-100]))
	if !isTruncated(node.path) {
		t.Error("a binary without its last bytes counts as whole")
	}
}
