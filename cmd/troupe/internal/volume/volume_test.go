package volume

import "testing"

func TestOnlyComposeNamesAreTranslated(t *testing.T) {
	for arg, want := range map[string]string{
		"pg_data": "pg-data", "pvc/PG_data": "pg-data", "pg.data": "pg.data", "shop/data": "shop/data", "": "",
	} {
		if got := claimName(arg); got != want {
			t.Errorf("%q: got %q, want %q", arg, got, want)
		}
	}
}
