// The Go client of drivers.py: writer pgx|lib/pq URL. pgx has its own pool, and lib/pq that of database/sql.
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/lib/pq"
)

type row interface{ Scan(...any) error }

func open(driver, url string) (func(context.Context, string, ...any) row, error) {
	if driver == "pgx" {
		pool, err := pgxpool.New(context.Background(), url)
		return func(ctx context.Context, query string, args ...any) row { return pool.QueryRow(ctx, query, args...) }, err
	}
	db, err := sql.Open("postgres", url)
	return func(ctx context.Context, query string, args ...any) row {
		return db.QueryRowContext(ctx, query, args...)
	}, err
}

func write(mode string, wake chan struct{}) {
	ask, err := open(os.Args[1], os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	for last := 0; ; time.Sleep(100 * time.Millisecond) {
		var epoch int
		if err := ask(context.Background(), os.Getenv("INSERT")).Scan(&epoch); err != nil {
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
			fmt.Fprintf(os.Stderr, "%s: %q\n", mode, ask(context.Background(), os.Getenv("WAIT")).Scan(new(string)))
		}
	}
}

func writeImpatiently() {
	ask, err := open(os.Args[1], os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	for number := 0; ; time.Sleep(100 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		err := ask(ctx, fmt.Sprintf(os.Getenv("INSERT"), number)).Scan()
		cancel()
		if errors.Is(err, sql.ErrNoRows) { // this insert returns none
			fmt.Println(number)
			number++
		} else {
			fmt.Fprintf(os.Stderr, "impatient: %q\n", err)
		}
	}
}

// placeOrder returns the outcome of a failure with its error.
func placeOrder(pool *pgxpool.Pool, mode string, number int) (string, error) {
	ctx := context.Background()
	if !strings.HasPrefix(mode, "transaction") {
		_, err := pool.Exec(ctx, os.Getenv("ORDER"), mode, number)
		return "failed", err
	}
	tx, err := pool.Begin(ctx)
	if err != nil {
		return "failed", err
	}
	defer tx.Rollback(ctx)
	if _, err = tx.Exec(ctx, os.Getenv("ORDER"), mode, number); err == nil {
		time.Sleep(50 * time.Millisecond)
		err = tx.Commit(ctx)
	}
	return "failed-after-begin", err
}

func order(mode string) {
	pool, err := pgxpool.New(context.Background(), os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	for number := 0; ; number++ {
		if failure, err := placeOrder(pool, mode, number); err != nil {
			fmt.Fprintf(os.Stderr, "%s: %q\n", mode, err)
			fmt.Println(mode, number, failure)
			time.Sleep(250 * time.Millisecond)
		} else {
			fmt.Println(mode, number, "ok")
			time.Sleep(50 * time.Millisecond)
		}
	}
}

func add(addend string) {
	ask, err := open(os.Args[1], os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	for number := 0; ; number++ {
		var sum string
		if err := ask(context.Background(), os.Getenv("SUM")+addend, number).Scan(&sum); err != nil {
			sum = fmt.Sprintf("%q", err)
		}
		fmt.Println(addend, number, sum)
	}
}

func main() {
	wake := make(chan struct{})
	for mode := range strings.FieldsSeq(os.Getenv("MODES")) {
		if mode == "impatient" {
			go writeImpatiently()
		} else if strings.HasPrefix(mode, "order") || strings.HasPrefix(mode, "transaction") {
			go order(mode)
		} else if strings.HasPrefix(mode, "+") {
			go add(mode)
		} else {
			go write(mode, wake)
		}
	}
	fmt.Scanln()
	close(wake)
	select {}
}
