package certs

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/usertext"
)

const maxPasswordFile = 4 << 10

// exportPassword returns the password of a PKCS#12 file. There is no flag for the password itself,
// because other users can see the arguments of a process.
func (a *app) exportPassword(c *cli.Context, opts *exportFileOptions) (string, error) {
	var password string
	var err error
	terminal, _ := a.Stdin.(*os.File)
	switch {
	case c.IsSet(flagPasswordFile):
		password, err = readPasswordFile(c.Context, opts.passwordFile)
	case console.IsTerminal(a.Stdin):
		password, err = a.askForPassword(c.Context, int(terminal.Fd()))
	default:
		err = fault.Usagef("%s: --password-file is missing, and there is no terminal to ask on", c.Command.HelpName)
	}
	switch {
	case err != nil:
		return "", err
	case password == "":
		return "", fault.Usagef("%s: the password is empty", c.Command.HelpName)
	case strings.ContainsFunc(password, func(r rune) bool { return r < ' ' || r > '~' }):
		return "", fault.Usagef("%s: the password must be printable ASCII, or Java may not open the file", c.Command.HelpName)
	case password != strings.TrimSpace(password):
		// The password is not trimmed, because keytool and OpenSSL keep the space when they read
		// the same password file.
		a.Notef("warning: the password begins or ends with a space, which is part of it")
	}
	return password, nil
}

func readPasswordFile(ctx context.Context, path string) (string, error) {
	return files.Interruptible(ctx, func() (string, error) {
		text, err := usertext.ReadFile(path, maxPasswordFile)
		if err != nil {
			return "", fault.WithCode(fault.Config, fmt.Errorf("read the password: %w", err))
		}
		line, _, _ := strings.Cut(string(text), "\n")
		return strings.TrimSuffix(line, "\r"), nil
	})
}

// askForPassword reads a password twice, without showing it.
func (a *app) askForPassword(ctx context.Context, terminal int) (string, error) {
	before, err := term.GetState(terminal)
	if err != nil {
		return "", fmt.Errorf("read the password: %w", err)
	}
	defer term.Restore(terminal, before) //nolint:errcheck // It only matters after Ctrl-C, which leaves the echo off.
	var answers []string
	for _, prompt := range []string{"Type a password for the file:", "Type it again:"} {
		a.Notef("%s", prompt)
		answer, readErr := files.Interruptible(ctx, func() ([]byte, error) { return term.ReadPassword(terminal) })
		if readErr != nil {
			return "", fmt.Errorf("read the password: %w", readErr)
		}
		answers = append(answers, string(answer))
	}
	if answers[0] != answers[1] {
		return "", fault.Usagef("the two passwords differ, so nothing was written")
	}
	return answers[0], nil
}
