package dockercompat

import "testing"

func TestParseFileOwner(t *testing.T) {
	want := FileOwner{Volume: "key", UID: 999, GID: 5, Mode: 0o640}
	if got, valid := ParseFileOwner("key=999:5:0640"); got != want || !valid || got.String() != "key=999:5:0640" {
		t.Errorf("got %v (valid: %t), want %v", got, valid, want)
	}
	for _, entry := range []string{"key", "key=999:5", "key=-1:0:0600", "key=0:0:4755", "key=0:0:0680", "key=0:0:0600:1", "key=4294967295:0:0600"} {
		if _, valid := ParseFileOwner(entry); valid {
			t.Errorf("%q counts as valid", entry)
		}
	}
}
