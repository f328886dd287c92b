// Package diagnosis runs "troupe why" on real apps that are broken, or healthy but untidy. Run it with "make diagnosis".
//
// Each directory in testdata/cases is one app. Its run.sh deploys the app, acts as its users, and verifies without
// "troupe why" that it is broken or works. Its case.json describes the app and the expected diagnosis.
// test/results/diagnosis.md has the method and the results.
package diagnosis
