"""Numbers and tables in Markdown."""


def text(number: float | None) -> str:
    """Returns three significant digits."""
    if number is None:
        return ""
    return f"{float(f'{number:.3g}'):,.0f}" if number >= 99.95 else f"{number:.3g}"


def size_text(size: int) -> str:
    shift, unit = next(pair for pair in ((30, "GiB"), (20, "MiB"), (10, "KiB")) if size % (1 << pair[0]) == 0)
    return f"{size >> shift} {unit}"


def print_table(title: str, lines: list[list[str]]) -> None:
    """Prints the head in `lines[0]` and the other lines, if there are any."""
    if len(lines) < 2:
        return
    widths = [max(3, *map(len, column)) for column in zip(*lines, strict=True)]
    rule = ["-" * widths[0], *("-" * (width - 1) + ":" for width in widths[1:])]
    print(f"\n{title}\n")
    for first, *cells in [lines[0], rule, *lines[1:]]:
        print("|", " | ".join([first.ljust(widths[0]), *map(str.rjust, cells, widths[1:])]), "|")
