package main

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"tidal/cmd/tidal/e2e/harness"
)

// repository is a git checkout, named by the path of its top.
type repository string

func (r repository) git(ctx context.Context, args ...string) (string, error) {
	return harness.Output(ctx, "git", append([]string{"-C", string(r)}, args...)...)
}

// listFiles runs a command of git that prints paths, each ended by a zero byte.
func (r repository) listFiles(ctx context.Context, args ...string) ([]string, error) {
	listed, err := r.git(ctx, args...)
	return strings.FieldsFunc(listed, func(c rune) bool { return c == 0 }), err
}

// head returns the present commit.
func (r repository) head(ctx context.Context) (string, error) {
	commit, err := r.git(ctx, "rev-parse", "HEAD")
	if err != nil {
		return "", fmt.Errorf("this needs git, and a clone: %w", err)
	}
	return strings.TrimSpace(commit), nil
}

// changedSince returns the files that differ from a commit, whether their change is committed or not. A file that has moved
// counts at both places. New files at the top do not count, because people keep logs and notes there.
func (r repository) changedSince(ctx context.Context, commit string) ([]string, error) {
	changed, err := r.listFiles(ctx, "diff", "-z", "--name-only", "--no-renames", commit, "--")
	if err != nil {
		return nil, err
	}

	untracked, err := r.listFiles(ctx, "ls-files", "-z", "--others", "--exclude-standard")
	if err != nil {
		return nil, err
	}
	for _, name := range untracked {
		steersGo := strings.HasPrefix(name, "go.") // as go.work does
		if path.Dir(name) != "." || steersGo {
			changed = append(changed, name)
		}
	}
	return changed, nil
}

// haveSameCode reports whether two commits are known to differ in nothing but prose.
func (r repository) haveSameCode(ctx context.Context, one, other string) bool {
	if one == other {
		return true
	}
	changed, err := r.listFiles(ctx, "diff", "-z", "--name-only", "--no-renames", one, other, "--")
	return err == nil && !slices.ContainsFunc(changed, isCode)
}

// cleanHead returns the present commit. It fails if the files differ from it, because a result would then belong to no commit.
func (r repository) cleanHead(ctx context.Context) (string, error) {
	commit, err := r.head(ctx)
	if err != nil {
		return "", err
	}

	changed, err := r.changedSince(ctx, commit)
	if err != nil {
		return "", err
	}
	if len(changed) > 0 {
		return "", fmt.Errorf("a result belongs to a commit, but this is not committed: %s", nameSome(changed))
	}
	return commit, nil
}

// nameSome names the first of some files, and counts the others, as in "roll/plan.go and 2 more".
func nameSome(files []string) string {
	if len(files) == 1 {
		return files[0]
	}
	return fmt.Sprintf("%s and %d more", files[0], len(files)-1)
}

// abbreviate shortens a commit's name for people.
func abbreviate(commit string) string {
	const length = 8
	return commit[:min(len(commit), length)]
}

func isBelow(name, folder string) bool { return strings.HasPrefix(name+"/", folder+"/") }
