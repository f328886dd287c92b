package config

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// edit returns the text of a configuration file with the changes applied, and with its
// comments and other keys as they were. It returns an error for YAML that it cannot edit
// line by line, such as a flow mapping.
func edit(file string, text []byte, changes []Change) ([]byte, error) {
	before := Default()
	if err := Parse(before, file, text); err != nil {
		return nil, err
	}
	want, all := before.Values(), keys(before)
	for _, c := range changes {
		want[c.Key] = c.To
		i := slices.IndexFunc(all, func(k key) bool { return k.path == c.Key })
		text = setLine(text, all[i], c.To)
	}
	// Parse the result, to verify that exactly the wanted values changed.
	after := Default()
	if err := Parse(after, file, text); err != nil || len(want.Changes(after.Values())) > 0 {
		return nil, fmt.Errorf("cannot edit %s automatically: set %s there instead", file, changes[0].Key)
	}
	return text, nil
}

// setLine replaces, adds or removes the line of a key. A nested key is in its parent's block.
func setLine(text []byte, k key, value string) []byte {
	name, indent := k.path, ""
	// text[from:to] is where the key can be: the whole file, or the parent's block.
	from, to := 0, len(text)
	if parent, child, nested := strings.Cut(k.path, "."); nested {
		// Match the line "parent:", after an optional byte order mark. Group 1 (at[2:4]) is the indented block
		// below it, and group 2 (at[4:6]) the indentation of the block's last line.
		block := regexp.MustCompile(`(?m)^\x{FEFF}?` + parent + `[ \t]*:[ \t]*(?:#.*)?\r?\n((?:( +).*\n?)*)`)
		at := block.FindSubmatchIndex(text)
		if at == nil {
			text = insertLine(text, len(text), parent+":")
			at = block.FindSubmatchIndex(text)
		}
		name, indent = child, "  "
		from, to = at[2], at[3]
		if at[4] >= 0 { // the block is not empty
			indent = string(text[at[4]:at[5]])
		}
	}
	line := indent + name + ": " + value
	switch {
	case value == "" && k.field.Tag.Get("default") == "":
		line = ""
	case k.value.Kind() == reflect.String && !isBool(k.field.Type):
		line = indent + name + ": " + strconv.Quote(value)
	}
	// Group 1 is the key's existing line.
	existing := regexp.MustCompile(`(?m)^\x{FEFF}?(` + indent + name + `[ \t]*:[^\r\n]*)`)
	if at := existing.FindSubmatchIndex(text[from:to]); at != nil {
		start, end := from+at[2], from+at[3]
		return slices.Concat(text[:start], []byte(line), text[end:])
	}
	return insertLine(text, to, line)
}

func insertLine(text []byte, at int, line string) []byte {
	if at > 0 && text[at-1] != '\n' {
		line = "\n" + line
	}
	return slices.Concat(text[:at], []byte(line+"\n"), text[at:])
}
