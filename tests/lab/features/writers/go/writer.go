// The Go client of drivers.py: writer pgx|lib/pq URL. pgx has its own pool, and lib/pq that of database/sql.
package main

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/lib/pq"
)

type row interface{ Scan(...any) error }

func open(driver, url string) (func(string) row, error) {
	if driver == "pgx" {
		pool, err := pgxpool.New(context.Background(), url)
		return func(query string) row { return pool.QueryRow(context.Background(), query) }, err
	}
	db, err := sql.Open("postgres", url)
	return func(query string) row { return db.QueryRow(query) }, err
}

func write(mode string, wake chan struct{}) {
	ask, err := open(os.Args[1], os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	for last := 0; ; time.Sleep(100 * time.Millisecond) {
		var epoch int
		if err := ask(os.Getenv("INSERT")).Scan(&epoch); err != nil {
			fmt.Fprintf(os.Stderr, "%s: %q\n", mode, err)
			continue
		}
		first := last == 0
		if epoch != last {
			fmt.Println(mode, epoch)
			last = epoch
		}
		if first && mode == "idle" {
			<-wake
		}
		if first && mode == "waiting" {
			fmt.Fprintf(os.Stderr, "%s: %q\n", mode, ask(os.Getenv("WAIT")).Scan(new(string)))
		}
	}
}

func main() {
	wake := make(chan struct{})
	for _, mode := range strings.Fields(os.Getenv("MODES")) {
		go write(mode, wake)
	}
	fmt.Scanln()
	close(wake)
	select {}
}
