package notify

import (
	"strings"
	"testing"
)

// A destination is a Secret that configures where notifications are sent. In "ann:99999@", the number is a password and
// not a port. That case is skipped for the dashboard's URL, which must not contain credentials.
func TestADestinationNeedsValidPorts(t *testing.T) {
	for host, valid := range map[string]bool{
		"a.example": true, "a.example:65535": true, "[::1]": true, "ann:99999@a.example:1": true,
		"a.example:0": false, "a.example:65536": false, "[::1]:99999": false, "a.example:99999999999999999999": false,
	} {
		for _, key := range []string{KeyURL, KeyDashboardURL} {
			if key == KeyDashboardURL && strings.Contains(host, "@") {
				continue
			}
			values := map[string]string{KeyURL: "https://a.example"}
			values[key] = "http://" + host + "/x"
			_, err := DestinationOf(NewSecret("ops", values))
			if (err == nil) != valid || err != nil && !strings.Contains(err.Error(), "between 1 and 65535") {
				t.Errorf("%s with %s: got %v", key, host, err)
			}
		}
	}
}
