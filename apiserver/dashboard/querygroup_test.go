package dashboard

import (
	"fmt"
	"strings"
	"testing"
)

func brokenQuery(string) (int, error) { panic("a bug") }

func TestAQuerysPanicReachesTheRequest(t *testing.T) {
	defer func() {
		if got := fmt.Sprint(recover()); !strings.Contains(got, "a bug") || !strings.Contains(got, "brokenQuery") {
			t.Errorf("want the query's panic and stack, got %s", got)
		}
	}()
	var queries queryGroup
	queries.Go(func() { queryNodes([]string{"n1", "n2"}, brokenQuery) })
	queries.Wait()
}
