"""Defers 200 jobs. Some share a lock, and every 50th fails once and is retried."""

import procrastinate

app = procrastinate.App(connector=procrastinate.PsycopgConnector())


@app.task(name="record", pass_context=True, retry=1)
async def record(context: procrastinate.JobContext, number: int) -> None:
    if number % 50 == 1 and context.job.attempts == 0:
        raise RuntimeError("the first attempt fails")
    with open("done.txt", "a") as done:
        done.write(f"{context.worker_name} {number}\n")


if __name__ == "__main__":
    with app.open():
        for number in range(1, 201):
            record.configure(lock="shared" if number % 10 == 0 else None).defer(number=number)
