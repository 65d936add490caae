package shelltext

import "strings"

// Join formats a command, and quotes those of its words that need it.
func Join(argv []string) string {
	words := make([]string, len(argv))
	for i, word := range argv {
		words[i] = word
		if word == "" || strings.ContainsFunc(word, NeedsQuoting) {
			words[i] = QuoteAlways(word)
		}
	}
	return strings.Join(words, " ")
}

// QuoteAlways returns a text as one word of a shell command.
func QuoteAlways(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }

// NeedsQuoting reports whether some shell may interpret a character.
func NeedsQuoting(r rune) bool {
	isLetter := (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z')
	isDigit := r >= '0' && r <= '9'
	isPlain := isLetter || isDigit || strings.ContainsRune("@%_+=:,./-", r)
	return !isPlain
}

// LastLine returns the last non-empty line of a text.
func LastLine(text string) string {
	text = strings.TrimSpace(text)
	return strings.TrimSpace(text[strings.LastIndexByte(text, '\n')+1:])
}

// Quote returns text as one word of a POSIX shell, with quotes only if it needs them.
func Quote(text string) string { return Join([]string{text}) }
