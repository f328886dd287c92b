package dashboard

import "testing"

func TestRatesUseTheShortestUnitWithAtLeastOneEvent(t *testing.T) {
	for perSecond, want := range map[float64]string{
		0:         "0",
		1.0 / 300: "12/h",
		1.0 / 60:  "1/min",
		59.0 / 60: "59/min",
		1:         "1.0/s",
		9.94:      "9.9/s",
		9.95:      "10/s",
		1234.5:    "1\u202f235/s",
	} {
		if got := formatRate(perSecond); got != want {
			t.Errorf("perTime(%g) = %q, want %q", perSecond, got, want)
		}
	}
}
