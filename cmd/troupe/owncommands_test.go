package main

import (
	"strings"
	"testing"

	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/troupe-sh/troupe/internal/must"
)

func TestSynonyms(t *testing.T) {
	root := newRoot(genericiooptions.NewTestIOStreamsDiscard())
	for typed, want := range map[string]string{"token ls": "token list", "image list": "image ls", "volume list": "volume ls", "notify delete": "notify rm"} {
		if cmd, _, err := root.Find(strings.Fields(typed)); err != nil || pathOf(cmd) != want {
			t.Errorf("%s runs %q, want %q: %v", typed, pathOf(cmd), want, err)
		}
	}
}

func TestDurationsAcceptDays(t *testing.T) {
	cmd, _, err := newRoot(genericiooptions.NewTestIOStreamsDiscard()).Find([]string{"kubeconfig"})
	must.Succeed(t, err)
	for text, want := range map[string]string{
		"30d": "720h0m0s", "1d12h": "36h0m0s", "1.5d": "36h0m0s", "2w": "336h0m0s", "1y": "8760h0m0s", "90m": "1h30m0s",
		"d": "invalid", "30days": "invalid", "30": "invalid", "1000y": "invalid",
	} {
		got := "invalid"
		if cmd.Flags().Set("ttl", text) == nil {
			got = cmd.Flag("ttl").Value.String()
		}
		if got != want {
			t.Errorf("--ttl %s: got %s, want %s", text, got, want)
		}
	}
}
