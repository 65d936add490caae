package binaries

import (
	"context"
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"os"
	"runtime/debug"

	"tidal/node/api"
)

// CheckCallingNode returns an error if this process is the check of a node's next binary, and that node is too old to
// restart with this one. The node cannot know that itself, and this is the last moment before a roll stops it.
//
// Nodes do not say who they are, so this asks the binary of the parent process. If that fails, the handshake between
// the nodes still refuses the mix.
func CheckCallingNode(ctx context.Context, node string, environ []string) error {
	parent := fmt.Sprintf("/proc/%d/exe", os.Getppid())
	if !isOtherBuildOfTidal(parent) {
		return nil
	}

	var release api.Release
	answer, err := runProgram(ctx, parent, environ, "version", "-o", "json")
	if err != nil || json.Unmarshal(answer, &release) != nil {
		return nil //nolint:nilerr // An unknown version is no reason to refuse a restart.
	}
	return api.CheckNodeRelease(node, release.Version)
}

// isOtherBuildOfTidal reads a binary without running it, because the parent may as well be a shell or a supervisor.
func isOtherBuildOfTidal(path string) bool {
	own, hasBuildInfo := debug.ReadBuildInfo()
	other, err := buildinfo.ReadFile(path)
	if !hasBuildInfo || err != nil || other.Path != own.Path {
		return false
	}

	ownFile, ownErr := os.Stat("/proc/self/exe")
	otherFile, otherErr := os.Stat(path)
	return ownErr == nil && otherErr == nil && !os.SameFile(ownFile, otherFile)
}
