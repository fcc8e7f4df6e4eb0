// Package secrets has the values that Git does not hold: secrets, variables, secret stores and the identities of tasks.
package secrets
