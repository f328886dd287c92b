package phrase_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/phrase"
)

// A part's kind decides who sees it: PLAIN is for everyone, REFERENCE for readers of an object, LOG for readers of logs
// and ADMIN for administrators. The kind follows from an argument's type, never from its content. An api.Key is a
// REFERENCE, and an error is ADMIN unless Plain wraps it. Plain keeps the parts of a Text. LastOutput is a LOG part
// with the prefix "; last output: ", or nothing for an empty line.
func TestArgumentsBecomeParts(t *testing.T) {
	key, err := api.Key{Resource: "services", Namespace: "a", Name: "b"}, errors.New("%s")
	for _, c := range []struct {
		text phrase.Text
		want []string
	}{
		{phrase.Format("%s", phrase.LastOutput("")), nil},
		{phrase.Format("%d%% of %.2s %q: %s!", 5, "abc", "%s", key), []string{`PLAIN 5% of ab "%s": `, "REFERENCE a/b", "PLAIN !"}},
		{phrase.Format("%v%v", err, phrase.Plain(err)), []string{"ADMIN %s", "PLAIN %s"}},
		{phrase.Format("%s%s", "a/b; last output: x", phrase.LastOutput("%d")), []string{"PLAIN a/b; last output: x", "LOG ; last output: %d"}},
		{phrase.Format("<%s>", phrase.Plain(phrase.Join([]api.Key{key, key}, ", "))), []string{"PLAIN <", "REFERENCE a/b", "PLAIN , ", "REFERENCE a/b", "PLAIN >"}},
		// Restrict limits a plain text to the readers of key. A text that already has a restricted part becomes ADMIN
		// as a whole. The second argument is the fallback text for other users.
		{phrase.Format("x%v", err).Restrict(key, ""), []string{"ADMIN x%s"}},
		{phrase.Plain("x").Restrict(key, ""), []string{"REFERENCE x"}},
	} {
		var got []string
		for _, p := range c.text.Parts() {
			got = append(got, strings.TrimPrefix(p.Kind.String(), "TEXT_KIND_")+" "+p.Text)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("got %q, want %q", got, c.want)
		}
		// The map lookup also checks that a Text is usable as a key.
		if !map[phrase.Text]bool{c.text: true}[phrase.FromParts(c.text.Parts()...)] {
			t.Errorf("%q differs after a round trip", c.text)
		}
	}
}
