package hostrefs

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// InSpec guesses from a pod's environment which hosts it connects to. Port 0 means that the port is unknown. A bare
// name counts only if the variable's name ends in HOST. Outside a URL, a number below 50 is taken for an image tag.
// Only http and https imply a port. Buckets, IP addresses and localhost are skipped.
func TestAddressesInVariables(t *testing.T) {
	for variable, want := range map[string]string{
		"DB_HOST=DB.shop":                        "db.shop:0",
		"URL=postgres://app:p@ss@db:5432/app":    "db:5432",
		"URL=jdbc:mysql://db/app?user=x":         "db:0",
		"URL=http://api/v1":                      "api:80",
		"URL=http://api:$(PORT)":                 "api:0",
		"BROKERS=a:9092,b:9092,a:9092":           "a:9092 b:9092",
		"DSN=root:secret@tcp(db:3306)/app":       "db:3306",
		"IMAGE=redis:7":                          "",
		"BUCKET=s3://db/backups":                 "",
		"LISTEN=0.0.0.0:80 :8080 localhost:9090": "",
		"NAME=db":                                "",
	} {
		name, value, _ := strings.Cut(variable, "=")
		var got []string
		for _, r := range InSpec(&corev1.PodSpec{Containers: []corev1.Container{{Env: []corev1.EnvVar{{Name: name, Value: value}}}}}) {
			got = append(got, fmt.Sprint(r.Host, ":", r.Port))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, want %q", variable, got, want)
		}
	}
}
